// This file opens the objects that each release has left in an API server. "make compat" runs it too; see internal/test/compat.

package kube_test

import (
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/yaml"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/contrib/kube"
	"github.com/swactor/provisioning/contrib/kube/internal/secretstore"
	"github.com/swactor/provisioning/fakebackend"
)

var recordedRelease = flag.String("record", "", "keep the objects of the checkout in testdata, under this name of a release")

// leftovers are a fixture, so their form must not change. Never record one again to make a test pass.
type leftovers struct {
	At       time.Time
	Fleet    *Fleet
	Machines []provisioning.ExternalKey
	Backup   []*corev1.Secret // while the operator ran
	Later    []*corev1.Secret // the further ones that it has left when it stopped
}

func TestRecordARelease(t *testing.T) {
	if *recordedRelease == "" {
		t.Skip("it needs -record")
	}
	withFleet(t, plain, func(s *site) {
		kept := leftovers{Fleet: s.get("a")}
		for _, secret := range s.Secrets("ops") {
			kept.Backup = append(kept.Backup, secret.(*corev1.Secret))
		}
		s.replica.Stop()
		for _, secret := range s.Secrets("ops") {
			if !slices.ContainsFunc(kept.Backup, func(old *corev1.Secret) bool { return old.Name == secret.GetName() }) {
				kept.Later = append(kept.Later, secret.(*corev1.Secret))
			}
		}
		for _, machine := range s.cloud.Machines() {
			kept.Machines = append(kept.Machines, machine.Key)
		}
		kept.At = time.Now()

		text, err := yaml.Marshal(kept)
		require.NoError(s.T, err)
		require.NoError(s.T, os.MkdirAll("testdata/released", 0o755))
		file, err := os.OpenFile("testdata/released/"+*recordedRelease+".yaml", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
		require.NoError(s.T, err)
		_, err = file.Write(text)
		require.NoError(s.T, errors.Join(err, file.Close()))
	})
}

func TestReleasedObjects(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/released/*.yaml")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		for name, test := range map[string]func(*testing.T, leftovers){
			"fleet": keepAndDeleteFleet, "run": findMachinesWithoutStore, "owner": dropPolicyOfCopy,
			"witness": noticeRestoreInPlace, "kind": refuseOtherKind,
		} {
			t.Run(strings.TrimSuffix(filepath.Base(file), ".yaml")+"/"+name, func(t *testing.T) {
				var kept leftovers
				require.NoError(t, yaml.Unmarshal(text, &kept))
				synctest.Test(t, func(t *testing.T) {
					time.Sleep(time.Until(kept.At))
					test(t, kept)
				})
			})
		}
	}
}

// restoreReleased returns a site with the machines and the fleet of a release, and with some Secrets. The server gives each object a
// new UID, as in a restore.
func restoreReleased(t *testing.T, kept leftovers, secrets []*corev1.Secret) *site {
	s := newWorld(t, plain, fakebackend.Config{}).newSite()
	for _, key := range kept.Machines {
		s.cloud.Add(key)
	}
	for _, secret := range secrets {
		s.Restore(secret)
	}
	s.Restore(kept.Fleet)
	return s
}

func keepAndDeleteFleet(t *testing.T, kept leftovers) {
	s := restoreReleased(t, kept, kept.Backup)
	s.start()
	s.expectSoon("a", condition.StoreOutdated, 3) // as with each backup whose machines report to nobody
	s.follow("a", "/claim=")
	s.expectSoon("a", condition.Available, 3)
	s.requireFirstMachines()

	s.delete("a")
	s.expectGone("a", 0)
}

func findMachinesWithoutStore(t *testing.T, kept leftovers) {
	s := restoreReleased(t, kept, nil)
	s.install()
	time.Sleep(settleTime)
	require.Equal(t, 3, s.cloud.LiveTotal(), "the annotation leads to the machines of the run")
	s.expectSoon("a", kube.Unproven, 3)
}

func dropPolicyOfCopy(t *testing.T, kept leftovers) {
	kept.Fleet.Annotations[kube.DeletionPolicyAnnotation] = "Delete"
	s := restoreReleased(t, kept, kept.Backup)
	s.start()
	time.Sleep(settleTime)
	require.NotContains(t, s.get("a").Annotations, kube.DeletionPolicyAnnotation, "the annotation shows that the object is a copy")
}

// openReleasedStore keeps the UIDs of the Secrets. It waits until the lease of the release is over.
func openReleasedStore(t *testing.T, kind string, secrets []*corev1.Secret) (*secretstore.Store, error) {
	builder := fake.NewClientBuilder()
	for _, secret := range secrets {
		builder.WithObjects(secret.DeepCopy())
	}
	c := builder.Build()
	opener := secretstore.NewOpener(secretstore.Config{
		Reader: c, Writer: c, Key: client.ObjectKey{Namespace: "ops", Name: "fleets-store"}, Kind: kind, Lease: time.Minute,
	})
	store, err := opener.Open(t.Context())
	if errors.Is(err, provisioning.ErrInUse) {
		time.Sleep(time.Hour)
		store, err = opener.Open(t.Context())
	}
	if err == nil {
		t.Cleanup(func() { require.NoError(t, store.Close()) })
	}
	return store, err
}

func noticeRestoreInPlace(t *testing.T, kept leftovers) {
	store, err := openReleasedStore(t, "Fleet.example.com", slices.Concat(kept.Backup, kept.Later))
	require.NoError(t, err)
	require.NotEmpty(t, store.Place().BackupMark, "the witness shows that the head has gone back")

	store, err = openReleasedStore(t, "Fleet.example.com", kept.Backup)
	require.NoError(t, err)
	require.Empty(t, store.Place().BackupMark, "nothing else shows that")
}

func refuseOtherKind(t *testing.T, kept leftovers) {
	_, err := openReleasedStore(t, "Cache.example.com", kept.Backup)
	require.Equal(t, &secretstore.OtherKindError{Kind: "Fleet.example.com"}, err, "the store is refused to another kind")
}
