// Package shapefile reads the desired state of a fleet from a file, and watches it for changes.
//
// A file is YAML, which includes JSON. It contains the groups of a
// [provisioning.ClusterShape] under their JSON names. The program that runs the
// fleet chooses the run ID and the generation.
package shapefile

import (
	"fmt"
	"os"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/strictyaml"
)

// Read reads a file.
func Read(path string) ([]provisioning.NodeGroupSpec, error) {
	text, err := readFile(path)
	if err != nil {
		return nil, err
	}
	return parse(path, text)
}

// readFile reads a regular file. Reading a pipe could block forever.
func readFile(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	return os.ReadFile(path)
}

// textKeys are the keys below which a number or a boolean needs no quotes, as in "image: 1.10".
var textKeys = []string{"groupId", "role", "name", "image", "instanceType", "region", "zone", "providerLabels", "boot", "swarmJoin"}

func isText(path []string) bool {
	return slices.ContainsFunc(path, func(key string) bool { return slices.Contains(textKeys, key) })
}

func parse(name string, file []byte) ([]provisioning.NodeGroupSpec, error) {
	text, err := strictyaml.ToJSONWithTexts(file, isText)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	shape, err := provisioning.ParseShape(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	hasRun := func(g provisioning.NodeGroupSpec) bool { return g.RunID != "" }
	if shape.RunID != "" || shape.Generation != 0 || slices.ContainsFunc(shape.Groups, hasRun) {
		return nil, fmt.Errorf("%s: runId and generation must not be set, because the program chooses them", name)
	}
	return shape.Groups, nil
}
