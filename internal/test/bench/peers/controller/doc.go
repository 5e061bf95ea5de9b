// Package controller contains benchmarks of the same workload with a
// controller-runtime controller. They need the build tag peers, because
// compiling controller-runtime takes minutes.
package controller
