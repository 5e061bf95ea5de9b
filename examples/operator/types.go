// This file defines the resource Fleet. In a larger project, controller-gen writes the CRD and the methods that copy.

package main

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	clientscheme "k8s.io/client-go/kubernetes/scheme"

	"github.com/swactor/provisioning/contrib/kube"
)

// A Fleet is a number of machines that run one command.
type Fleet struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitzero"`

	Spec   FleetSpec   `json:"spec"`
	Status kube.Status `json:"status,omitzero"`
}

// FleetSpec is the desired state of a Fleet.
type FleetSpec struct {
	Replicas int      `json:"replicas"`
	Command  []string `json:"command"`
	Health   []string `json:"health,omitempty"` // succeeds while the command works
	Quorum   bool     `json:"quorum,omitempty"` // the machines are the members of a database
}

// FleetList is a list of Fleets.
type FleetList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitzero"`

	Items []Fleet `json:"items"`
}

// ClusterStatus implements [kube.Object].
func (f *Fleet) ClusterStatus() *kube.Status { return &f.Status }

// DeepCopyObject implements [runtime.Object].
func (f *Fleet) DeepCopyObject() runtime.Object {
	out := *f
	f.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	out.Spec.Command = slices.Clone(f.Spec.Command)
	out.Spec.Health = slices.Clone(f.Spec.Health)
	f.Status.DeepCopyInto(&out.Status)
	return &out
}

// DeepCopyObject implements [runtime.Object].
func (l *FleetList) DeepCopyObject() runtime.Object {
	out := &FleetList{TypeMeta: l.TypeMeta, Items: make([]Fleet, len(l.Items))}
	l.ListMeta.DeepCopyInto(&out.ListMeta)
	for i := range l.Items {
		out.Items[i] = *l.Items[i].DeepCopyObject().(*Fleet)
	}
	return out
}

func newScheme() *runtime.Scheme {
	scheme := runtime.NewScheme()
	utilruntime.Must(clientscheme.AddToScheme(scheme))
	version := schema.GroupVersion{Group: "example.com", Version: "v1"}
	scheme.AddKnownTypes(version, &Fleet{}, &FleetList{})
	metav1.AddToGroupVersion(scheme, version)
	return scheme
}
