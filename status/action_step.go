// This file lets a service add its own step to an action, so that a button does all that the service's command does.

package status

import (
	"context"
	"net/http"
	"net/url"
	"strings"
)

// A Step is what your service does before an action of its page, such as a check, or the deploy of edited files. id is the slot
// or the group that the action names, if any. An error of either function refuses the action with the status 409, and the
// page shows its text. Both functions are required, and must be safe for concurrent use.
type Step struct {
	// Preview changes nothing, and returns sentences about what Apply would do, or "". An action that was confirmed is refused
	// if they have changed since.
	Preview func(ctx context.Context, id string) (string, error)
	// Apply may give the page another controller, on which the action is then taken. ctx does not end when the browser
	// gives up, because the action would be left half done.
	Apply func(ctx context.Context, id string) error
}

// Before adds a step to some actions, in place of any that they have. Call it before the first Show.
func (p *Page) Before(actions Actions, step Step) {
	if p.memory.steps == nil {
		p.memory.steps = make(map[string]pageStep)
	}
	for _, name := range actions.names() {
		p.memory.steps[name] = pageStep{step, p}
	}
}

// pageStep is a step with the page that has the controller afterwards.
type pageStep struct {
	Step
	page *Page
}

// withStep begins the text of a change with the preview of the step of its action.
func (h *handler) withStep(ctx context.Context, name string, args url.Values, c change) (change, error) {
	step, has := h.steps[name]
	if !has {
		return c, nil
	}
	text, err := step.Preview(ctx, args.Get("id"))
	if err != nil {
		return change{}, refusal{err, http.StatusConflict}
	}
	if text = strings.TrimSpace(text); text == "" {
		return c, nil
	}
	c.text, c.hasStep = text+"\n"+c.text, true
	if c.basis != nil {
		c.basis = []any{text, c.basis}
	}
	return c, nil
}

// take applies the step, and returns the handler of the controller that runs afterwards.
func (s pageStep) take(ctx context.Context, id string) (*handler, error) {
	if err := s.Apply(ctx, id); err != nil {
		return nil, refusal{err, http.StatusConflict}
	}
	if h := s.page.await(ctx); h != nil {
		return h, nil
	}
	return nil, errNoController
}
