// This file runs the commands that conditions show.

package kubetest

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// Commands returns the commands of kubectl in the message of a condition.
func Commands(message string) (commands []string) {
	for line := range strings.Lines(message) {
		if strings.HasPrefix(line, "  kubectl ") {
			commands = append(commands, strings.TrimSpace(line))
		}
	}
	return commands
}

// Kubectl runs a command in one of the forms that conditions show, and fails the test for any other. It understands no quotes.
//
//	kubectl [-n NAMESPACE] annotate KIND[.GROUP] NAME [--overwrite] KEY=VALUE... KEY-...
//	kubectl [-n NAMESPACE] delete KIND[.GROUP] NAME
func (s *Server) Kubectl(command string) {
	s.t.Helper()
	if err := s.kubectl(strings.Fields(strings.TrimPrefix(command, "kubectl "))); err != nil {
		s.t.Fatalf("kubetest: %s: %v", command, err)
	}
}

func (s *Server) kubectl(words []string) error {
	var namespace string
	if len(words) >= 2 && words[0] == "-n" {
		namespace = words[1]
		words = words[2:]
	}
	if len(words) < 3 {
		return errors.New("a verb, a kind and a name are required")
	}
	object, err := s.newObject(schema.ParseGroupKind(words[1]))
	if err != nil {
		return err
	}
	object.SetNamespace(namespace)
	object.SetName(words[2])

	switch verb := words[0]; verb {
	case "annotate":
		return s.annotate(object, words[3:])
	case "delete":
		return s.Delete(s.t.Context(), object)
	default:
		return fmt.Errorf("the verb %q is not supported", verb)
	}
}

func (s *Server) newObject(wanted schema.GroupKind) (client.Object, error) {
	for gvk, goType := range s.Scheme().AllKnownTypes() {
		isWanted := strings.EqualFold(gvk.Kind, wanted.Kind) && (wanted.Group == "" || wanted.Group == gvk.Group)
		if !isWanted {
			continue
		}
		if object, isObject := reflect.New(goType).Interface().(client.Object); isObject {
			return object, nil
		}
	}
	return nil, fmt.Errorf("the scheme lacks the kind %s", wanted)
}

func (s *Server) annotate(object client.Object, changes []string) error {
	annotations := make(map[string]*string) // In a merge patch, null removes a key.
	for _, change := range changes {
		key, value, isSet := strings.Cut(change, "=")
		switch {
		case change == "--overwrite":
		case isSet:
			annotations[key] = &value
		case strings.HasSuffix(key, "-"):
			annotations[strings.TrimSuffix(key, "-")] = nil
		default:
			return fmt.Errorf("%q is neither KEY=VALUE nor KEY-", change)
		}
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": annotations}})
	if err != nil {
		return err
	}
	return s.Patch(s.t.Context(), object, client.RawPatch(types.MergePatchType, patch))
}
