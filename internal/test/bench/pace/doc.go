// Package pace measures how long a cluster takes at a provider that limits its
// calls. The provider and the time are simulated. `make bench ONLY=pace` prints the
// results.
package pace
