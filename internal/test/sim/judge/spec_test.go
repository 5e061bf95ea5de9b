//go:build proof

// This file lets deploys change other fields of the spec than the image. A new instance type may fail to boot
// just as a new image does, and has to be rolled out in the same way. So no verdict depends on the field.

package judge

import (
	"fmt"
	"maps"
	"math/rand/v2"

	"github.com/swactor/provisioning"
)

// A specField is the field of the spec that the deploys of a story change.
type specField struct {
	name string
	set  func(*provisioning.NodeGroupSpec, *image)
	get  func(provisioning.NodeShape, provisioning.BootSpec) string
}

var specFields = []specField{
	{"image", func(g *provisioning.NodeGroupSpec, i *image) { g.Shape.Image = i.name },
		func(s provisioning.NodeShape, _ provisioning.BootSpec) string { return s.Image }},
	{"instance type", func(g *provisioning.NodeGroupSpec, i *image) { g.Shape.InstanceType = i.name },
		func(s provisioning.NodeShape, _ provisioning.BootSpec) string { return s.InstanceType }},
	{"region", func(g *provisioning.NodeGroupSpec, i *image) { g.Shape.Region = i.name },
		func(s provisioning.NodeShape, _ provisioning.BootSpec) string { return s.Region }},
	{"disk", func(g *provisioning.NodeGroupSpec, i *image) { g.Shape.DiskGB = int64(100 + i.number) },
		func(s provisioning.NodeShape, _ provisioning.BootSpec) string { return fmt.Sprint(s.DiskGB) }},
	{"provider label", func(g *provisioning.NodeGroupSpec, i *image) {
		g.Shape.ProviderLabels = with(g.Shape.ProviderLabels, "version", i.name)
	},
		func(s provisioning.NodeShape, _ provisioning.BootSpec) string { return s.ProviderLabels["version"] }},
	{"environment", func(g *provisioning.NodeGroupSpec, i *image) { g.Boot.Env = with(g.Boot.Env, "VERSION", i.name) },
		func(_ provisioning.NodeShape, b provisioning.BootSpec) string { return b.Env["VERSION"] }},
}

// with returns a copy of m that has the entry. The story and the earlier specs keep their map.
func with(m map[string]string, key, value string) map[string]string {
	copied := map[string]string{}
	maps.Copy(copied, m)
	copied[key] = value
	return copied
}

// fieldOf returns the field of a story. It has its own generator, so it shifts no other draw.
func fieldOf(seed uint64) specField {
	return specFields[rand.New(rand.NewPCG(seed, 1<<63)).IntN(len(specFields))]
}

// deployedField returns the field of a story. Only the image and the environment make a new version of a task, and its
// reloads change the others.
func (s *setting) deployedField() specField {
	if s.hasTask() {
		return anyOf(s.generator(1061), specFields[0], specFields[len(specFields)-1])
	}
	return fieldOf(s.seed)
}

// isSoftware reports whether a program may rely on the field.
func (f specField) isSoftware() bool { return f.name == "image" || f.name == "environment" }

func (f specField) incident() incident { return incident("story whose deploys change the " + f.name) }

// putImage writes an image into a spec.
func (w *world) putImage(spec *provisioning.NodeGroupSpec, image *image) {
	spec.Shape.Image = "base"
	w.field.set(spec, image)
	image.value = w.field.get(spec.Shape, spec.Boot)
}

// imageOf returns the image that a spec has, or nil.
func (w *world) imageOf(shape provisioning.NodeShape, boot provisioning.BootSpec) *image {
	value := w.field.get(shape, boot)
	for _, image := range w.images {
		if image.value == value {
			return image
		}
	}
	return nil
}
