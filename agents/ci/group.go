// This file says which jobs fit a group, and checks the labels that a user has typed.

package ci

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/swactor/provisioning"
)

// Group is one kind of machine.
type Group struct {
	// ID is the Group of its scaler.
	ID provisioning.NodeGroupID
	// Labels are those of its agents. A job fits if it has at least one label, and all are among them.
	// Blanks around a label are ignored. A label with a comma, a bracket at an end or a line break is
	// refused, because it is probably a list.
	Labels []string
	// Requires has those of the Labels that a job has to name, such as "gpu". The group rents no
	// machine for other jobs. But the server knows nothing of this, and may still give them to an
	// agent that is idle.
	Requires []string
}

func (g *Group) fits(job Job) bool {
	return len(job.Labels) > 0 && hasAll(g.Labels, job.Labels) && hasAll(job.Labels, g.Requires)
}

func hasAll(have, want []string) bool {
	return !slices.ContainsFunc(want, func(label string) bool { return !slices.Contains(have, label) })
}

// checkedGroup is a valid group, with its labels in the form of a survey.
type checkedGroup struct {
	Group
	typed []string // the labels for Enroll
}

// checkGroups returns all faults at once.
func checkGroups(server Server, groups []Group) ([]checkedGroup, error) {
	var checked []checkedGroup
	var faults []error
	for i, g := range groups {
		c, err := checkGroup(server, g)
		if slices.ContainsFunc(groups[:i], func(earlier Group) bool { return earlier.ID == g.ID }) {
			err = errors.New("an earlier group has the same ID")
		}
		if err != nil {
			faults = append(faults, fmt.Errorf("%w: ci: group %q: %w", provisioning.ErrInvalidConfig, g.ID, err))
		}
		checked = append(checked, c)
	}
	return checked, errors.Join(faults...)
}

func checkGroup(server Server, g Group) (checkedGroup, error) {
	c := checkedGroup{Group: Group{ID: g.ID}}
	if g.ID == "" || len(g.Labels) == 0 {
		return c, errors.New("an ID and labels are required")
	}
	for _, typed := range g.Labels {
		label, err := labelOf(server, typed)
		if err != nil {
			return c, err
		}
		if slices.Contains(c.Labels, label) {
			return c, fmt.Errorf("the label %q is given twice", label)
		}
		c.Labels, c.typed = append(c.Labels, label), append(c.typed, strings.TrimSpace(typed))
	}
	for _, typed := range g.Requires {
		label, err := labelOf(server, typed)
		if err != nil {
			return c, err
		}
		if !slices.Contains(c.Labels, label) {
			return c, fmt.Errorf("%q is required but is not among the labels, so no job would fit", label)
		}
		c.Requires = append(c.Requires, label)
	}
	return c, nil
}

func labelOf(server Server, typed string) (label string, err error) {
	switch trimmed := strings.TrimSpace(typed); {
	case trimmed == "":
		err = errors.New("it is empty")
	case strings.Contains(trimmed, ","):
		err = errors.New("it has a comma; give each label an element of its own")
	case strings.HasPrefix(trimmed, "["), strings.HasSuffix(trimmed, "]"):
		err = errors.New("it has a bracket of a YAML list")
	case strings.ContainsFunc(trimmed, unicode.IsControl), !utf8.ValidString(trimmed):
		err = errors.New("it is not one line of text")
	default:
		label, err = server.Label(trimmed)
	}
	if err != nil {
		return "", fmt.Errorf("label %.100q: %w", typed, err)
	}
	return label, nil
}
