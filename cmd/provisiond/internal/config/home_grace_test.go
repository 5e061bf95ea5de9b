package config

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheGraceForAnOutageIsATimeOrOff(t *testing.T) {
	withHome := func(keys string) (*File, error) {
		return Parse([]byte("run: lab\nhome: {"+keys+"}\nproviders: {here: {local: {}}}\ngroups: {w: {count: 1, command: serve}}\n"), "p.yaml")
	}
	const url = `url: "https://127.0.0.1:8443"`
	for keys, want := range map[string]time.Duration{"": 0, ", outageGrace: 2d": 48 * time.Hour, ", outageGrace: off": -1} {
		f, err := withHome(url + keys)
		require.NoError(t, err)
		require.Equal(t, want, f.Home.OutageGrace)
	}
	for keys, want := range map[string]string{
		url + ", outageGrace: 0s":   "must be above 0",
		url + ", outageGrace: -1h":  "or off",
		url + ", outageGrace: soon": "or off",
		"via: ssh, outageGrace: 2h": "has no effect with via: ssh",
	} {
		_, err := withHome(keys)
		require.ErrorContains(t, err, want, keys)
	}
}
