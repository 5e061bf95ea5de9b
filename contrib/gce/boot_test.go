package gceprovisioning

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/gce/internal/gcetest"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

const (
	debian = "projects/debian-cloud/global/images/family/debian-12"
	rocky  = "https://www.googleapis.com/compute/v1/projects/rocky-linux-cloud/global/images/family/rocky-linux-9"
	custom = "projects/my-debian-cloud/global/images/agent"
)

func report(provisioning.CreateLeaseRequest) string { return "#!/bin/sh\necho report\n" }

func ownStartup(_ provisioning.CreateLeaseRequest, in *compute.Instance) {
	in.Metadata.Items = []*compute.MetadataItems{{Key: "startup-script", Value: new("apt-get install -y cloud-init")}}
}

// Google's images of Debian and Enterprise Linux read only the entry "startup-script". Ubuntu's
// read both, so the script must be in exactly one.
func TestImageWithoutCloudInit(t *testing.T) {
	for name, c := range map[string]struct {
		config       Config
		image, entry string
	}{
		"Debian":             {Config{Script: report}, debian, "startup-script"},
		"Rocky":              {Config{Script: report, UserData: "#!/bin/bash\ndnf install agent"}, rocky, "startup-script"},
		"Ubuntu":             {Config{Script: report}, gcetest.Image, "user-data"},
		"own image":          {Config{Script: report}, custom, "user-data"},
		"NoCloudInit":        {Config{Script: report, NoCloudInit: true}, custom, "startup-script"},
		"own startup script": {Config{Script: report, Instance: ownStartup}, debian, "user-data"},
	} {
		t.Run(name, func(t *testing.T) {
			inProject(t, func(t *testing.T, p *project) {
				provider, group := p.open(c.config), group
				group.Shape.Image = c.image
				require.Empty(t, provider.ValidateGroup(group))
				wanted, err := provider.describe(providertest.Request(group.Shape))
				require.NoError(t, err)
				for _, entry := range []string{"startup-script", "user-data"} {
					require.Equal(t, entry == c.entry, strings.Contains((*instance)(wanted).entry(entry), "echo report"), entry)
				}
			})
		})
	}
}

// Each of these machines would be billed until BootstrapTimeout, and never get ready.
func TestWhatNeedsCloudInitIsRefused(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		group := group
		group.Shape.Image = debian
		for part, config := range map[string]Config{"a secret": {}, "user data": {Script: report, UserData: "#cloud-config\nruncmd: [true]"}} {
			provider := p.open(config)
			faults := provider.ValidateGroup(group)
			require.Len(t, faults, 1)
			require.Equal(t, "shape.image", faults[0].Field)
			require.Contains(t, faults[0].Problem, "has no cloud-init, which "+part)

			config = provider.config
			config.NoCloudInit = true
			_, err := New(config)
			require.ErrorIs(t, err, ErrConfig)
			require.ErrorContains(t, err, part)
		}
		require.Empty(t, p.open(Config{Instance: ownStartup}).ValidateGroup(group))

		_, err := p.open(Config{Script: report, NoCloudInit: true, Instance: ownStartup}).CreateLease(t.Context(), first())
		providertest.Failed(t, err, provisioning.ClassNotStarted, ErrConfig)
	})
}

func TestStartupScriptRunsItsPartsOnce(t *testing.T) {
	lib := t.TempDir()
	boot := func(key provisioning.ExternalKey) string {
		file := filepath.Join(t.TempDir(), "startup-script")
		script := startupScript(key, "\n#!/bin/sh\necho \"it's 100%s \\$HOME\"; exit 1", "", "#!/bin/sh\necho $setup_exit", "#!/bin/cat\nsecond\n")
		require.NoError(t, os.WriteFile(file, []byte(strings.Replace(script, "/var/lib", lib, 1)), 0o600))
		out, err := exec.Command("/bin/sh", file).CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	const both = "it's 100%s $HOME\n1\n#!/bin/cat\nsecond\n"
	key := first().Key
	require.Equal(t, both, boot(key))
	require.Empty(t, boot(key), "after a reboot")
	key.Attempt++
	require.Equal(t, both, boot(key), "on a copy of the disk")
}
