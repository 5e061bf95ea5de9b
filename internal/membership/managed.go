// This file has what package clusters needs of a keeper.

package membership

import "github.com/swactor/provisioning"

// Managed is the tenant of a keeper. Source is archive.Source, which this package cannot import and stay pure.
type Managed[Source any] interface {
	Outliner
	Settler
	// UseArchivesOf says that another party stores the files of all programs, before the keeper gets them. Call it before
	// the controller runs.
	UseArchivesOf(Source)
	// WorkOf returns a text that changes whenever the commands of the group have to start again. spec has its defaults.
	WorkOf(spec provisioning.NodeGroupSpec) string
	// Began is closed once the keeper has read the store, and can say how the group is doing.
	Began() <-chan struct{}
	// IsAtSize reports whether the shape has the count that the group is to have in the end.
	IsAtSize(*provisioning.Controller) bool
}
