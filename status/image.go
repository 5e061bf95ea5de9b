// This file finds out which images a group wants, and which ones its machines run.

package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

// image is one image of a group. A group has several during a rollout or a halt, or if its
// alternatives differ in their image.
type image struct {
	Name     string `json:"name"`
	Desired  bool   `json:"desired,omitempty"`
	Fallback bool   `json:"fallback,omitempty"` // a halt brings it back, or has done so
	Working  int    `json:"working"`            // machines that are ready or drain; 0 if the slots are not drawn
}

// groupImages has the images of a group: the desired ones, those of the fallback, and then the others.
type groupImages []image

// named returns the entry of an image, and adds it if it is new.
func (all *groupImages) named(name string) *image {
	i := slices.IndexFunc(*all, func(known image) bool { return known.Name == name })
	if i < 0 {
		i, *all = len(*all), append(*all, image{Name: name})
	}
	return &(*all)[i]
}

// imagesOf returns the images of each group that has any with a name.
func imagesOf(c *provisioning.Controller, shape provisioning.ClusterShape, slots []provisioning.Explanation, load workload) map[provisioning.NodeGroupID]groupImages {
	groups := make(map[provisioning.NodeGroupID]groupImages)
	for i := range shape.Groups {
		g := &shape.Groups[i]
		var all groupImages
		for _, name := range imageNames(g) {
			all.named(name).Desired = true
		}
		if worked, ok := c.Fallback(g.GroupID); ok {
			for _, name := range imageNames(&worked) {
				all.named(name).Fallback = true
			}
		}
		groups[g.GroupID] = all
	}
	for group := range byGroup(slots) {
		all := groups[group[0].Group]
		for i := range group {
			switch e := &group[i]; {
			case !e.Ready && !drains(e):
			case load.powerOf(e) != "": // the group has this image, although the machine does not work
				all.named(e.Image)
			case !load.awaitsAgent(e):
				all.named(e.Image).Working++
			}
		}
		groups[group[0].Group] = all
	}
	for id, all := range groups {
		if !slices.ContainsFunc(all, func(i image) bool { return i.Name != "" }) {
			delete(groups, id)
		}
	}
	return groups
}

// imageNames returns the image of each alternative of a group, or its only one.
func imageNames(g *provisioning.NodeGroupSpec) (names []string) {
	if len(g.Capacity.Alternatives) == 0 {
		return []string{g.Shape.Image}
	}
	for _, a := range g.Capacity.Alternatives {
		names = append(names, cmp.Or(a.Shape.Image, g.Shape.Image))
	}
	return names
}

// desiredImages returns the images that each group desires, as one text.
func desiredImages(c *provisioning.Controller) map[provisioning.NodeGroupID]string {
	images := make(map[provisioning.NodeGroupID]string)
	for _, g := range c.Shape().Groups {
		images[g.GroupID] = strings.Join(slices.Compact(slices.Sorted(slices.Values(imageNames(&g)))), ", ")
	}
	return images
}

// imageChanges describes the groups that two results of desiredImages both have, and in which they differ.
func imageChanges(before, after map[provisioning.NodeGroupID]string) string {
	var changes []string
	for _, id := range slices.Sorted(maps.Keys(after)) {
		if old, existed := before[id]; existed && old != after[id] {
			changes = append(changes, fmt.Sprintf("The image of %s changes from %q to %q.", id, old, after[id]))
		}
	}
	return strings.Join(changes, " ")
}
