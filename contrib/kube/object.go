// This file defines what this package keeps in the metadata of an object.

package kube

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"strings"

	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
)

// Object is a custom resource that has the subresource "status".
type Object interface {
	client.Object

	// ClusterStatus returns a pointer to the Status that is inlined in the status of the object.
	ClusterStatus() *Status
}

const prefix = "provisioning.swactor.io/"

const (
	// Finalizer keeps a deleted object until its machines are gone.
	Finalizer = prefix + "machines"

	// RunAnnotation has the RunID of the object's cluster. Sync sets it. After a loss of the store, it leads to the machines.
	RunAnnotation = prefix + "run"

	// OwnerAnnotation has the UID of the object that has the run. Sync sets it once the Spec of the object has been accepted. A
	// copy of the object has another UID, and so cannot pass for the original.
	OwnerAnnotation = prefix + "owner"

	// DeletionPolicyAnnotation says what the deletion of the object does to its machines. With "Delete", they are given back
	// with their data. With "Retain", they keep running, and go to the next object of that name. Without the annotation, a
	// cluster with a quorum waits for one of the two, and any other is deleted. Once the machines are being given back,
	// "Retain" comes too late, and "Abandon" lets the object go before they are gone. Sync removes "Delete" from a copy.
	DeletionPolicyAnnotation = prefix + "deletion-policy"
)

// maxClusterName is the limit of package clusters.
const maxClusterName = 128

// clusterName leaves the UID out, so that a restored object finds its cluster. Neither a namespace nor a name has an
// underscore, so two objects cannot get the same result.
func clusterName(key client.ObjectKey) string {
	name := strings.TrimPrefix(key.Namespace+"_"+key.Name, "_")
	if len(name) <= maxClusterName {
		return name
	}
	suffix := fmt.Sprintf("__%.16x", sha256.Sum256([]byte(name)))
	return name[:maxClusterName-len(suffix)] + suffix
}

// A version is all that Sync reads of an object. The generation stands for its spec.
type version struct {
	uid          types.UID
	generation   int64
	isDeleted    bool
	hasFinalizer bool
	annotations  string // those of this package, in order
}

func versionOf(object client.Object) version {
	ours := maps.Clone(object.GetAnnotations())
	maps.DeleteFunc(ours, func(key, _ string) bool { return !strings.HasPrefix(key, prefix) })
	return version{
		uid:          object.GetUID(),
		generation:   object.GetGeneration(),
		isDeleted:    object.GetDeletionTimestamp() != nil,
		hasFinalizer: controllerutil.ContainsFinalizer(object, Finalizer),
		annotations:  fmt.Sprintf("%q", ours),
	}
}

func setAnnotation(object client.Object, key, value string) {
	annotations := object.GetAnnotations()
	if annotations == nil {
		annotations = make(map[string]string)
	}
	annotations[key] = value
	object.SetAnnotations(annotations)
}

func removeAnnotation(object client.Object, key string) {
	annotations := object.GetAnnotations()
	delete(annotations, key)
	object.SetAnnotations(annotations)
}
