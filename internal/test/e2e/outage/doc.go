// Package outage tests the alerts of contrib/prometheus against the metrics of two processes
// whose real PostgreSQL or etcd goes away. It is a module of its own, so that the stores do not
// depend on the query engine of Prometheus. make e2e ONLY=pgstore runs it.
package outage
