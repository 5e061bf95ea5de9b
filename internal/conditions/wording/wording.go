// Package wording has the words in which a message tells its reader what to do.
//
// The same advice needs different words for different readers. An operator of provisiond runs "provisiond retry web" and raises the key
// bootTimeout. The author of a Go service has neither, and calls members.Retry and raises RetryPolicy.BootstrapTimeout. So a message
// asks its [Reader] for such a name while it is put together. A finished text must never be translated, because it may quote the
// output of a user's command.
//
// Do not use this package for a text that is stored, such as the last error of a node. Another kind of reader may open the store.
package wording

import "fmt"

// Reader is the person for whom a message is written.
type Reader uint8

const (
	// Operator runs provisiond. This is the default, so a program that makes its own controller gets these words too.
	Operator Reader = iota
	// GoService is the author of a program that uses clusters.Manager.
	GoService
	// Kubectl reads the status of an object, and asks for actions with annotations.
	Kubectl
)

func (r Reader) choose(forOperator, forGoService, forKubectl string) string {
	return [...]string{Operator: forOperator, GoService: forGoService, Kubectl: forKubectl}[r]
}

// Setting is a key of provisiond's file, together with the field that has the same effect.
type Setting struct{ key, field string }

// The settings that messages mention.
var (
	BootTimeout    = Setting{"bootTimeout", "RetryPolicy.BootstrapTimeout"}
	ChangeInTurn   = Setting{"changeInTurn", "Program.ChangeInTurn"}
	Collect        = Setting{"collect", "Program.Collect"}
	MaxRest        = Setting{"maxRest", "Group.MaxRest"}
	MaxUnavailable = Setting{"rollout.maxUnavailable", "Rollout.MaxUnavailable"}
	MaxUnreplaced  = Setting{"health.maxUnreplaced", "Health.MaxUnreplaced"}
	SetupInputs    = Setting{"setupInputs", "Program.SetupInputs"}
	Switchover     = Setting{"switchover", "Group.Switchover"}
)

// Name returns the key or the field.
func (r Reader) Name(s Setting) string { return r.choose(s.key, s.field, "the setting "+s.field) }

// Action is a command of provisiond, together with the function and the step in Kubernetes that have the same effect.
type Action struct{ command, function, inKubernetes string }

// The actions that messages recommend.
var (
	Apply           = Action{"reload", "Manager.Apply", "an edit of the object"}
	ConfirmProgram  = Action{"reload", "members.ConfirmProgram", "the action confirm-program"}
	Restart         = Action{"restart", "members.Restart", "the action restart"}
	RestartTogether = Action{"restart -together", "members.RestartTogether", "the action restart-together"}
	Retry           = Action{"retry", "members.Retry", "the action retry"}
)

// Do names an action on a group, in a form that can follow "use" or "with". It is either the command in quotation marks, as in
// "provisiond retry web", or the function.
func (r Reader) Do(a Action, group string) string {
	return r.choose(fmt.Sprintf(`"provisiond %s %s"`, a.command, group), a.function, a.inKubernetes)
}

// ApplyToEditedGroup is like [Reader.Do] with [Apply], for a message that does not know which group has been edited.
func (r Reader) ApplyToEditedGroup() string {
	return r.choose(r.Do(Apply, "GROUP")+" for the group that you have edited", Apply.function, Apply.inKubernetes)
}

// EndRest names what ends the rest of a gang, in a form that can follow "until".
func (r Reader) EndRest() string { return r.choose("a retry", "you call members.EndRest", "a retry") }

// Logs begins a sentence about the logs of a slot or a group. A verb such as "shows" follows it.
func (r Reader) Logs(slotOrGroup string) string {
	return r.choose(fmt.Sprintf(`The command "provisiond logs %s"`, slotOrGroup), fmt.Sprintf("The log of %s (see Logs.Read)", slotOrGroup),
		fmt.Sprintf("The log of %s (see the action logs)", slotOrGroup))
}

// Minute is the layout of a time at which something is tried again.
const Minute = "2006-01-02 15:04 MST"
