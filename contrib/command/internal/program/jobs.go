// This file runs the commands of a job system.

package program

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

// Survey runs a command that prints the queue. The result is Unlisted if it has printed no agents.
func (p Program) Survey(ctx context.Context) (agents.Survey, error) {
	out, err := p.execute(ctx, Survey, "")
	if err != nil {
		return agents.Survey{}, err
	}
	// The secrets go before the text is quoted, because a quotation may cut or escape them.
	quote := func(text string) string { return fmt.Sprintf("%.100q", p.hide(text, "")) }
	survey, err := surveyReader{quote}.read(withoutMark(out.stdout))
	if err == nil {
		return survey, nil
	}
	// A pipeline has the status of its last command, so stderr may be the only trace of a failure.
	if message := p.message(out.stderr, ""); message != "" {
		err = fmt.Errorf("%w (its stderr has: %s)", err, message)
	}
	return agents.Survey{}, fmt.Errorf("commandprovisioning: survey: %w", err)
}

// VariableName matches the names that a shell can export.
var VariableName = regexp.MustCompile(`^[A-Za-z_]\w*$`)

// Enroll runs a command that prints the variables of an agent. Other output is a mistake in the command, which
// every further machine would meet too, so its error is Rejected. The error has no part of the output, because
// any part may be a secret.
func (p Program) Enroll(ctx context.Context) (map[string]string, error) {
	out, err := p.execute(ctx, Enroll, "")
	if err != nil {
		return nil, err
	}
	variables := make(map[string]string)
	for i, line := range strings.Split(withoutMark(out.stdout), "\n") {
		name, value, hasValue := strings.Cut(strings.TrimRight(line, "\r"), "=")
		_, twice := variables[name]
		switch {
		case strings.TrimSpace(line) == "":
		case !hasValue || !VariableName.MatchString(name):
			return nil, provisioning.Rejected(fmt.Errorf("commandprovisioning: enroll: line %d of the output is not NAME=VALUE; send all other output to stderr", i+1))
		case twice:
			return nil, provisioning.Rejected(fmt.Errorf("commandprovisioning: enroll: line %d of the output sets a variable a second time", i+1))
		default:
			variables[name] = value
		}
	}
	return variables, nil
}

// Do runs a command that answers only with its exit status.
func (p Program) Do(ctx context.Context, verb Verb) error {
	_, err := p.execute(ctx, verb, "")
	return err
}

// withoutMark removes the byte order mark with which some tools begin their output.
func withoutMark(text []byte) string { return strings.TrimPrefix(string(text), "\ufeff") }
