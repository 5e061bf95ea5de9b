// This file reads the output of a survey. It takes the forms in which tools print a number, and refuses all
// that it would have to guess: a queue that seems empty by mistake leaves its jobs waiting without an alert.

package program

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/swactor/provisioning/agents"
)

const exampleSurvey = `{"waiting": 7, "agents": {"NAME": "busy"}}`

// surveyReader reads one output.
type surveyReader struct {
	quote func(string) string // makes a part of the output fit for an error
}

func (r surveyReader) read(text string) (agents.Survey, error) {
	switch text = strings.TrimSpace(text); {
	case text == "":
		return agents.Survey{}, errors.New("the output is empty; print 0 if no job waits")
	case text[0] == '{':
		return r.object(text)
	case strings.ContainsAny(text, "\r\n"):
		return agents.Survey{}, fmt.Errorf("the output %s has several lines; print one number, or one object such as %s, and send all other output to stderr", r.quote(text), exampleSurvey)
	}
	waiting, err := r.places("the output", text, math.Ceil)
	if err != nil {
		return agents.Survey{}, err
	}
	return agents.Survey{Waiting: waiting, Unlisted: true}, nil
}

func (r surveyReader) object(text string) (agents.Survey, error) {
	var whole json.RawMessage
	decoder := json.NewDecoder(strings.NewReader(text))
	switch err := decoder.Decode(&whole); {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return agents.Survey{}, fmt.Errorf("the output is cut off: it ends after %d bytes, in the middle of its object", len(text))
	case err != nil:
		return agents.Survey{}, fmt.Errorf("the output %s is not JSON: %w", r.quote(text), err)
	case len(whole) < len(text):
		return agents.Survey{}, fmt.Errorf("the output goes on after its object, with %s; print only one object", r.quote(strings.TrimSpace(text[len(whole):])))
	}
	survey, hasWaiting := agents.Survey{Unlisted: true}, false
	err := r.each("the output", text, func(field, value string) (err error) {
		switch field {
		case "waiting":
			hasWaiting = true
			survey.Waiting, err = r.places("waiting", value, math.Ceil)
		case "agents":
			survey.Unlisted, survey.Agents = false, make(map[string]agents.State)
			err = r.each("agents", value, func(name, value string) (err error) {
				survey.Agents[name], err = r.state(name, value)
				return err
			})
		case "free":
			survey.Free = make(map[string]int)
			err = r.each("free", value, func(name, value string) (err error) {
				survey.Free[name], err = r.places("an entry of free", value, math.Floor)
				return err
			})
		default:
			err = fmt.Errorf("the output has the unknown field %s; the fields are waiting, agents and free", r.quote(field))
		}
		return err
	})
	switch {
	case err != nil:
		return agents.Survey{}, err
	case !hasWaiting:
		return agents.Survey{}, fmt.Errorf("the output lacks the field waiting; print an object such as %s", exampleSurvey)
	case survey.Unlisted && len(survey.Free) > 0:
		return agents.Survey{}, errors.New("the output has free without agents; print the state of each agent too")
	}
	return survey, nil
}

// each visits the members of an object in valid JSON. Unlike json.Unmarshal, it refuses a name that comes twice, because
// the second entry could make a busy agent look idle. It takes [] for an empty object, as PHP and Lua print that.
func (r surveyReader) each(what, object string, visit func(name, value string) error) error {
	decoder := json.NewDecoder(strings.NewReader(object))
	if first, err := decoder.Token(); err != nil || first != json.Delim('{') && (first != json.Delim('[') || decoder.More()) {
		return fmt.Errorf("%s is %s; print an object with the names of the agents as its keys, or {} if there is none", what, r.quote(object))
	}
	seen := make(map[string]bool)
	for decoder.More() {
		var value json.RawMessage
		key, err := decoder.Token()
		if err := errors.Join(err, decoder.Decode(&value)); err != nil {
			return err
		}
		name := key.(string)
		if seen[name] {
			return fmt.Errorf("%s has %s twice", what, r.quote(name))
		}
		seen[name] = true
		if err := visit(name, string(value)); err != nil {
			return err
		}
	}
	return nil
}

func (r surveyReader) state(name, value string) (agents.State, error) {
	word := unquoted(value)
	for state := agents.Absent; state <= agents.Broken; state++ {
		if strings.EqualFold(word, state.String()) {
			return state, nil
		}
	}
	return 0, fmt.Errorf("the agent %s has the unknown state %s; the states are idle, busy, offline, held and broken", r.quote(name), r.quote(word))
}

// decimal leaves out what else strconv would accept, such as NaN, Inf and hexadecimal numbers.
var decimal = regexp.MustCompile(`^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?$`)

// places reads a number such as 7, 2.5 or 1e+06. It may be in quotes, as in the answers of Prometheus and SQS.
func (r surveyReader) places(what, value string, round func(float64) float64) (int, error) {
	text := unquoted(value)
	number, err := strconv.ParseFloat(text, 64)
	switch {
	case err != nil || !decimal.MatchString(text):
		return 0, fmt.Errorf("%s is %s; print only a number, such as 7 or 2.5", what, r.quote(text))
	case number < 0:
		return 0, fmt.Errorf("%s is %s; print a number that is not negative", what, r.quote(text))
	}
	return int(min(round(number), math.MaxInt32)), nil
}

// unquoted returns the text of a JSON string without the blanks around it, and any other value as it is.
func unquoted(value string) string {
	var text string
	if !strings.HasPrefix(value, `"`) || json.Unmarshal([]byte(value), &text) != nil {
		return value
	}
	return strings.TrimSpace(text)
}
