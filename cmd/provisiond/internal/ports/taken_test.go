package ports

import (
	"net/http/httptest"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

func TestOnlyAJobLeavesADefaultPortThatIsTaken(t *testing.T) {
	other := httptest.NewServer(nil)
	defer other.Close()
	taken := other.Listener.Addr().String()
	for _, c := range []struct {
		keys  string
		isJob bool
		want  error
	}{
		{"home: {via: ssh}", true, nil},
		{"home: {via: ssh}", false, syscall.EADDRINUSE},
		{"home: {via: ssh, listen: ':1'}\npage: {listen: ':2'}", true, syscall.EADDRINUSE},
	} {
		file, err := config.Parse([]byte("run: lab\ngroups: {}\n"+c.keys), "p.yaml")
		require.NoError(t, err)
		file.Home.Listen, file.Page.Listen = taken, taken // other tests may need the real defaults
		p := New(nil)
		p.AvoidsTaken = c.isJob
		assert.ErrorIs(t, p.OpenHome(file, nil), c.want, c)
		_, err = p.OpenPage(file, nil)
		assert.ErrorIs(t, err, c.want, c)
		assert.Equal(t, c.want == nil, p.HomeAddr != "", c)
		p.Close(nil)
	}
}
