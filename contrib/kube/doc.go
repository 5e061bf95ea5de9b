// Package kube lets a Kubernetes operator that is built on controller-runtime provision machines. Each object of the operator's
// kind owns one cluster of package clusters. The operator says which Spec an object stands for, and this package keeps the
// records, elects a leader, and maintains the finalizer and the status:
//
//	fleets, err := kube.New(mgr, &Fleet{}, kube.Config{Namespace: "ops", Name: "fleets", Phonehome: home})
//	err = fleets.Builder().Complete(reconciler)
//
//	_, err = fleets.Sync(ctx, fleet, spec) // in Reconcile, also for an object that is being deleted
//
// docs/kubernetes.md is the manual, and examples/operator is a whole operator with its manifests. Package kubetest runs an
// operator in virtual time.
//
// # Guarantees
//
//   - O1. An object has its finalizer and the ID of its run before a machine is rented for it.
//   - O2. Only the deletion of an object that has the finalizer deletes a cluster. A cluster whose object is missing keeps
//     running, and goes to the next object of that name. A finalizer that a person has removed stays removed.
//   - O3. A quorum that has machines is deleted only if its object has the [DeletionPolicyAnnotation] with the value "Delete".
//   - O4. An object that names a run never gets another one, unless a person says so.
//   - O5. The provider is not called until a person has confirmed that a new store is right. The clusters of a restored or
//     copied store are held, as described at [provisioning.Hold].
//   - O6. An object takes machines that the store lacks only if it has rented them itself, if they report to this operator,
//     or if a person says so.
//   - O7. One process at a time calls the provider, with or without the leader election of controller-runtime.
//   - O8. An outdated version of an object changes nothing, and the annotations that a copy brings along start no action.
//   - O9. An object becomes the owner of an existing cluster only once its Spec has been accepted, or if a person says so. Only
//     the owner can delete the cluster, and a copy does not inherit the policy "Delete".
package kube
