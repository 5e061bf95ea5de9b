//go:build unix

package commandprovisioning_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
	"github.com/swactor/provisioning/contrib/command/commandtest"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

// The provider keeps the contract in a cloud that takes duplicates and reuses IDs.
func TestCheck(t *testing.T) {
	t.Parallel()
	var skip []string
	if testing.Short() {
		skip = []string{"crowded-account", "list-whole"} // they make 65 machines; TestVirsh runs them
	}
	config := commandprovisioning.Config{Command: []string{"testdata/dir.sh"}, Reads: []string{"image"}, Get: true,
		Secret: secret, Settle: settle, ListGap: 10 * time.Millisecond}
	commandtest.Check(t, config, group, fakebackend.Label, func(t *testing.T) commandtest.Subject {
		c := cloud(t.TempDir())
		return commandtest.Subject{
			Env:    append(c.env(), "REUSE=1"),
			Live:   func(key provisioning.ExternalKey) (int, error) { return len(c.of(key)), nil },
			Kill:   func(key provisioning.ExternalKey) error { return c.edit(key, "true ") },
			Unlist: func(key provisioning.ExternalKey) error { return c.edit(key, "false was-") },
		}
	}, skip...)
}

// A fleet replaces machines that are dead or gone. In the end, nothing is left.
func TestFleet(t *testing.T) {
	c := newCloud(t)
	config := provisioning.ControllerConfig{
		Backend: providertest.Booted{Provider: c.open(t, "", withGet)}, Clock: providertest.Clock(20),
		InventoryInterval: 10 * time.Second, SettleTime: 10 * time.Second}
	providertest.Fleet(t, config, group, c.files,
		func(file string) { require.NoError(t, os.Remove(file)) },
		func(file string) {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(file, []byte(strings.Replace(string(text), "false", "true", 1)), 0o600))
		})
}

func TestExitStatusOfCreate(t *testing.T) {
	c := newCloud(t)
	for status, want := range map[string]struct {
		class provisioning.FailureClass
		cause error
	}{
		"1":   {provisioning.ClassAmbiguous, nil},
		"109": {provisioning.ClassAmbiguous, nil},
		"110": {provisioning.ClassRejected, nil},
		"111": {provisioning.ClassRejected, provisioning.ErrCapacity},
		"112": {provisioning.ClassRejected, provisioning.ErrQuota},
		"113": {provisioning.ClassRejected, provisioning.ErrInvalidSpec},
		"114": {provisioning.ClassNotStarted, provisioning.ErrThrottled},
		"115": {provisioning.ClassAmbiguous, nil},
	} {
		_, err := c.open(t, on("create", "echo the reason >&2; exit "+status)).CreateLease(t.Context(), first)
		providertest.Failed(t, err, want.class, want.cause)
		require.ErrorContains(t, err, "create: the reason (exit status "+status+")")
	}
}

func TestMistake(t *testing.T) {
	providertest.Mistake(t, newCloud(t).open(t, on("create", "echo no such image >&2; exit 113")), group, "no such image", provisioning.InvalidSpec)
}

// The machine of a create that prints no ID is adopted.
func TestCreateWithoutAnID(t *testing.T) {
	t.Parallel()
	for _, output := range []string{"", "null", "Server 7 created", "-rf", `"7"`, `{"id":7}`, strings.Repeat("7", 513)} {
		c := cloud(t.TempDir())
		provider := c.open(t, on("create", `testdata/dir.sh create >/dev/null; exec echo '`+output+`'`))
		_, err := provider.CreateLease(t.Context(), first)
		providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
		require.ErrorContains(t, err, "must print the ID")
		_, err = provider.CreateLease(t.Context(), providertest.Again(first, settle))
		require.NoError(t, err)
		require.Len(t, c.files(), 1)
	}
}

// A create fails, and the cloud makes its machine afterwards.
func TestLateCreateIsFound(t *testing.T) {
	c := newCloud(t)
	provider := c.open(t, on("create", `echo >>"$CLOUD/.creates"; exit 1`))
	_, err := provider.CreateLease(t.Context(), first)
	providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)

	retry := providertest.Again(first, settle-1)
	for _, retry.AdoptOnly = range []bool{false, true} {
		_, err = provider.CreateLease(t.Context(), retry)
		providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
	}
	late := c.rent(t)
	made, err := provider.CreateLease(t.Context(), retry)
	require.NoError(t, err)
	require.Equal(t, late, made.Lease)
	require.Equal(t, "\n", c.read(t, ".creates"), "create ran once")
}

func TestShapeArrivesAsVariables(t *testing.T) {
	c := newCloud(t)
	req := first
	req.Spec.Shape = provisioning.NodeShape{
		Image: `$(touch "$CLOUD/.run")`, InstanceType: "a b; `touch $CLOUD/.run`", Region: `'"\`, Zone: "* ü", Interruptible: true, DiskGB: 20}
	_, err := c.open(t, on("create", `env >"$CLOUD/.env"`), func(config *commandprovisioning.Config) {
		config.Env = append(config.Env, "MACHINE_ID=inherited", "MACHINE_ZONE=inherited")
	}).CreateLease(t.Context(), req)
	require.NoError(t, err)
	shape, key := req.Spec.Shape, req.Key
	whole, err := json.Marshal(shape)
	require.NoError(t, err)
	require.Subset(t, strings.Split(c.read(t, ".env"), "\n"), []string{
		"MACHINE_RUN=" + provisioning.RunToken(key.Run), "MACHINE_NAME=" + key.Name(63), "MACHINE_LABEL=" + key.Label(), "MACHINE_UUID=" + key.UUID(),
		"MACHINE_IMAGE=" + shape.Image, "MACHINE_TYPE=" + shape.InstanceType, "MACHINE_REGION=" + shape.Region, "MACHINE_ZONE=" + shape.Zone,
		"MACHINE_SPOT=true", "MACHINE_SHAPE=" + string(whole), "MACHINE_ID=",
	})
	require.False(t, c.has(".run"))
}

// No bad answer passes for "no machines", in any call.
func TestBadList(t *testing.T) {
	const ours = `{\"id\":1,\"label\":\"$MACHINE_RUN-1-vm-0\"`
	for list, message := range map[string]string{
		"false | cat":                         "it printed nothing",
		"echo null":                           "it printed null",
		"echo {}":                             "cannot unmarshal object",
		`echo "[` + ours + `}"`:               "unexpected EOF",
		"echo []; echo []":                    "text follows the array",
		"echo Loading; echo []":               "invalid character",
		"echo []; echo no route >&2; exit 1":  "no route (exit status 1)",
		"echo []; exit 110":                   "exit status 110",
		"echo []; kill -9 $$":                 "signal: killed",
		"echo '[null]'":                       `lacks "id" or "label"`,
		`echo '[{"id":1}]'`:                   `lacks "id" or "label"`,
		`echo '[{"id":1,"lable":"x"}]'`:       `unknown field "lable"`,
		`echo "[` + ours + `,\"dead\":1}]"`:   "cannot unmarshal number",
		`echo "[` + ours + `,\"id\":\"-\"}]"`: "begins with a hyphen",
		"echo []; yes ' '":                    "longer than its limit of 1000 bytes",

		`echo "[` + ours + `,\"address\":\"a b\"}]"`:                       "is not one word",
		`echo "[` + ours + `},{\"id\":1,\"label\":\"$MACHINE_RUN-2-a\"}]"`: "two machines have the ID 1",
	} {
		t.Run(message, func(t *testing.T) {
			c := newCloud(t)
			lease := c.rent(t)
			provider := c.open(t, on("list", list+"; exit"), func(config *commandprovisioning.Config) { config.MaxOutput = 1000 })

			machines, err := listed(t, provider)
			require.ErrorContains(t, err, message)
			require.Empty(t, machines)

			_, err = provider.CreateLease(t.Context(), providertest.Again(first, settle))
			providertest.Failed(t, err, provisioning.ClassNotStarted, nil)
			require.Len(t, c.files(), 1)

			_, err = provider.LookupEndpoint(t.Context(), lookupOf(lease))
			require.ErrorContains(t, err, message)
			require.NotErrorIs(t, err, provisioning.ErrLeaseLost)

			require.ErrorContains(t, provider.DestroyLease(t.Context(), destroyOf(lease)), message, "nothing confirms the destroy")
			require.Empty(t, c.files(), "but it was sent")
		})
	}
}

func TestFieldsOfList(t *testing.T) {
	label := first.Key.Label()
	entry := `{"id":12345678901234567890,"label":"` + label + `","address":"h","port":2222,"silent":true,"createdAt":"2026-01-02T03:04:05Z"}`
	others := `{"id":"not ours","label":null},{"id":2,"label":"` + provisioning.ExternalKey{Run: "other", Node: "vm-0", Attempt: 1}.Label() + `"}`
	provider := newCloud(t).open(t, on("destroy", "exit 126")+on("list", fmt.Sprintf("exec echo '[%s,%s,%[1]s]'", entry, others)))

	// Stores hold leases, so their format is fixed.
	const lease = "12345678901234567890@135ad014b74a"
	machines, err := listed(t, provider)
	require.NoError(t, err)
	require.Equal(t, []provisioning.Machine{{Lease: lease, Key: first.Key, Silent: true, CreatedAt: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)}}, machines)

	made, err := provider.CreateLease(t.Context(), first)
	require.NoError(t, err, "a machine that is listed twice is no surplus")
	found, err := provider.LookupEndpoint(t.Context(), lookupOf(made.Lease))
	require.NoError(t, err)
	require.Equal(t, &provisioning.SSHEndpoint{Host: "h", Port: 2222}, found.Endpoint)
}

func TestLookUpsShareAList(t *testing.T) {
	c := newCloud(t)
	lease := c.rent(t)
	provider := c.open(t, `echo "$1" >>"$CLOUD/.calls"`, withGet, func(config *commandprovisioning.Config) { config.ListGap = 0 })
	var calls sync.WaitGroup
	for range 200 {
		calls.Go(func() {
			found, err := provider.LookupEndpoint(t.Context(), lookupOf(lease))
			assert.NoError(t, err)
			assert.Equal(t, &provisioning.SSHEndpoint{Host: "127.0.0.1", Port: 22}, found.Endpoint)
		})
	}
	calls.Wait()
	require.Regexp(t, `^(list\n){1,9}$`, c.read(t, ".calls"))
}

const emptyList = `[ "$1" != list ] || exec echo []` + "\n"

func TestGetFindsWhatTheListLacks(t *testing.T) {
	c := newCloud(t)
	lease := c.rent(t)
	_, err := c.open(t, emptyList).LookupEndpoint(t.Context(), lookupOf(lease))
	require.ErrorIs(t, err, provisioning.ErrLeaseLost, "without get")

	found, err := c.open(t, emptyList, withGet).LookupEndpoint(t.Context(), lookupOf(lease))
	require.NoError(t, err)
	require.NotNil(t, found.Endpoint)

	for _, get := range []string{"exit 1", "exit 0", `exec echo '[{"id":"other","label":null}]'`} {
		_, err := c.open(t, emptyList+on("get", get), withGet).LookupEndpoint(t.Context(), lookupOf(lease))
		require.ErrorContains(t, err, "get")
		require.NotErrorIs(t, err, provisioning.ErrLeaseLost)
	}

	err = c.open(t, emptyList+on("destroy", "echo locked >&2; exit 1"), withGet).DestroyLease(t.Context(), destroyOf(lease))
	require.ErrorContains(t, err, "locked")

	require.NoError(t, c.open(t, emptyList, withGet).DestroyLease(t.Context(), destroyOf(lease)))
	_, err = c.open(t, emptyList, withGet).LookupEndpoint(t.Context(), lookupOf(lease))
	require.ErrorIs(t, err, provisioning.ErrLeaseLost)
}

func TestRecordedLeaseIsDestroyed(t *testing.T) {
	c := newCloud(t)
	for _, fault := range []string{emptyList, "MACHINE_LABEL=lost", "MACHINE_LABEL=${MACHINE_LABEL%?}"} {
		providertest.DestroysRecorded(t, c.open(t, fault), group.Shape, func(provisioning.ProviderLeaseID) {}, func() int { return len(c.files()) })
	}
}

func TestDestroyOutlastsAListThatHangs(t *testing.T) {
	c := newCloud(t)
	lease := c.rent(t)
	// The list that hangs gets half of this time. The rest has to be enough for the destroy and for another list.
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	hangsOnce := on("list", `[ -e "$CLOUD/.hung" ] || { : >"$CLOUD/.hung"; sleep 600; }`)
	require.NoError(t, c.open(t, hangsOnce).DestroyLease(ctx, destroyOf(lease)))
	require.True(t, c.has(".hung"))
	require.Empty(t, c.files())
}

func TestDestroyThatLeavesTheMachine(t *testing.T) {
	c := newCloud(t)
	lease := c.rent(t)
	for fault, message := range map[string]string{
		on("destroy", "exit 0"):                   "still listed",
		on("destroy", "echo locked >&2; exit 1"):  "locked",
		on("destroy", "exit 114") + emptyList:     "exit status 114",
		on("destroy", "exec missing") + emptyList: "not found",
		on("destroy", "kill -9 $$") + emptyList:   "killed",
	} {
		require.ErrorContains(t, c.open(t, fault).DestroyLease(t.Context(), destroyOf(lease)), message)
	}
	require.ErrorContains(t, c.open(t, "").DestroyLease(t.Context(), destroyOf("i-123")), "no lease of this provider")
	require.Len(t, c.files(), 1)
}

// A refused destroy of a surplus machine must not read as a refused create, after which the
// driver would forget both machines.
func TestRefusedDestroyOfASurplus(t *testing.T) {
	c := newCloud(t)
	c.rent(t)
	_, err := c.open(t, emptyList).CreateLease(t.Context(), first)
	require.NoError(t, err)
	_, err = c.open(t, on("destroy", "exit 110")).CreateLease(t.Context(), first)
	providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
	require.Len(t, c.files(), 2)
}

// A repeated destroy leaves alone the machine that has got the same ID meanwhile.
func TestReusedID(t *testing.T) {
	t.Parallel()
	for _, run := range []provisioning.RunID{first.Key.Run, "other"} {
		c := cloud(t.TempDir())
		provider := c.open(t, "export REUSE=1")
		made, err := provider.CreateLease(t.Context(), first)
		require.NoError(t, err)
		files := c.files()
		require.NoError(t, provider.DestroyLease(t.Context(), destroyOf(made.Lease)))

		next := first
		next.Key.Run, next.Key.Attempt = run, 2
		_, err = provider.CreateLease(t.Context(), next)
		require.NoError(t, err)
		require.NoError(t, provider.DestroyLease(t.Context(), destroyOf(made.Lease)))
		require.Equal(t, files, c.of(next.Key))
		_, err = provider.LookupEndpoint(t.Context(), lookupOf(made.Lease))
		require.ErrorIs(t, err, provisioning.ErrLeaseLost)
	}
}

func TestReadmeShowsTheScript(t *testing.T) {
	require.Contains(t, cloud(".").read(t, "README.md"), cloud(".").read(t, "scripts/hcloud.sh"))
}
