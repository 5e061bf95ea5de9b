package labels

import (
	"math"
	"strings"
	"testing"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
	"github.com/swactor/provisioning/phonehome"
)

const secret = "0123456789abcdef0123456789abcdef"

var keys = []p.ExternalKey{
	{Run: "farm", Node: "w-0", Attempt: 1},
	{Run: "Färm 2", Node: "GPU_é-1-17", Attempt: 4711},
	{Run: p.RunID(strings.Repeat("r", 253)), Node: p.NewLogicalNodeID(p.NodeGroupID(strings.Repeat("g", 100)), 1<<20-1), Attempt: math.MaxUint64 - 1},
}

// marks are the texts by which a machine is known.
type marks map[string]any

// expectSameMarks compares what derive returns for each key with what it has returned in each release.
func expectSameMarks(t *testing.T, file string, derive func(*testing.T, p.ExternalKey) marks) {
	record := func(t *testing.T) (all []marks) {
		for _, key := range keys {
			all = append(all, derive(t, key))
		}
		return all
	}
	fixture.Each(t, file, record, func(t *testing.T, kept []marks) { fixture.Whole(t, "marks", kept, record(t)) })
}

func TestKeys(t *testing.T) {
	expectSameMarks(t, "keys.json", func(t *testing.T, key p.ExternalKey) marks {
		if parsed, isOurs := key.Run.ParseLabel(key.Label()); !isOurs || parsed != key {
			t.Errorf("the label of %v stands for %v", key, parsed)
		}
		return marks{
			"token": key.Token(), "diskToken": key.TokenFor("disk"), "uuid": key.UUID(), "runToken": p.RunToken(key.Run),
			"names": []string{key.Name(32), key.Name(63), key.Name(253)},
			"label": key.Label(), "labels": key.Labels("x-"),
		}
	})
}

func TestSSHKeys(t *testing.T) {
	expectSameMarks(t, "sshboot.json", func(_ *testing.T, key p.ExternalKey) marks {
		all := marks{"session": sshboot.Session(key)}
		for name, s := range map[string]sshboot.Secret{"plain": sshboot.Secret(secret), "withNewline": sshboot.Secret(secret + "\n")} {
			all[name] = marks{"login": s.LoginKey().PublicKey().Marshal(), "host": s.HostKey(key).PublicKey().Marshal()}
		}
		return all
	})
}

func TestCredentials(t *testing.T) {
	expectSameMarks(t, "phonehome.json", func(_ *testing.T, key p.ExternalKey) marks {
		return marks{"credential": phonehome.Config{URL: "https://service.test/home", Secret: []byte(secret)}.Credential(key)}
	})
}
