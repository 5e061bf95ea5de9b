//go:build linux

package documented

// breaks lists what the checkout deliberately breaks of the frozen release.
var breaks = []deliberateBreak{
	{changelog: "Use its new type `GroupSpecs`", names: []string{"provisioning.ClusterShape.Groups"}},
}
