// This file turns the remedies of a condition into commands of kubectl.

package kube

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	library "github.com/swactor/provisioning/internal/conditions/action"
	"github.com/swactor/provisioning/members"
)

// A translation writes a remedy of a cluster for a user of kubectl.
type translation func(*syncer, condition.Remedy, clusters.Cluster) remedy

// translations has an entry for each action of the library.
var translations = map[library.Action]translation{
	library.Correct:       byEdit,
	library.Undo:          byEdit,
	library.RaiseCount:    byEdit,
	library.RaiseCap:      byEdit,
	library.RaiseLimit:    byEdit,
	library.RaiseTimeout:  byEdit,
	library.AddCapacity:   byEdit,
	library.SetProgram:    byEdit,
	library.UseSwitchover: byEdit,

	library.Retry:           byGroupAction(actionRetry),
	library.Restart:         byGroupAction(actionRestart),
	library.RestartTogether: byGroupAction(actionRestartTogether),
	library.Confirm:         byGroupAction(actionConfirmProgram),
	library.ReadLogs:        byGroupAction(actionLogs),
	library.Erase:           byErasure,

	library.Drain:         byMachineAction(actionDrain),
	library.DrainPresumed: byMachineAction(actionDrain),
	library.RenewGang:     byMachineAction(actionDrain),
	library.EndInspection: byMachineAction(actionDrain),
	library.EndDrain:      byMachineAction(actionGiveUp),
	library.GiveUp:        byMachineAction(actionGiveUp),

	library.Resume:          byResume,
	library.Claim:           byClaim,
	library.AdoptRun:        byAdoption,
	library.SupplyData:      elsewhere,
	library.Forget:          elsewhere,
	library.Reclaim:         byReclaim,
	library.RestoreStore:    byRestore,
	library.RestoreIdentity: byRestore,

	// These need a change of the operator's code.
	library.UsePhonehome: elsewhere,
	library.RaiseRate:    elsewhere,
	library.RaiseMax:     elsewhere,
	library.AddProbe:     elsewhere,

	library.CheckAccount:   elsewhere,
	library.CheckProvider:  elsewhere,
	library.CheckNetwork:   elsewhere,
	library.CheckJobSystem: elsewhere,
	library.CallLess:       elsewhere,
	library.ClearHold:      elsewhere,
	library.SwitchOn:       elsewhere,
	library.Reboot:         elsewhere,
	library.Repair:         elsewhere,
	library.AskProvider:    elsewhere,
	library.RepairStore:    elsewhere,
	library.RepairService:  elsewhere,
	library.RestoreHome:    elsewhere,
}

// checkAccount is for a list that lacks the machines of a run.
var checkAccount = remedy{text: "check that the operator uses the right account and region"}

// verdictOf returns the condition of a cluster.
func (s *syncer) verdictOf(c clusters.Cluster) *verdict {
	v := &verdict{Condition: c.Condition}
	for _, r := range c.Condition.Remedies {
		v.offer(s.translate(r, c))
	}
	if !c.Deleting {
		return v
	}
	v.Message += deletionIsFinal
	if v.isStalled() || s.annotation(DeletionPolicyAnnotation) == policyRetain {
		v.offer(s.annotateRemedy("let the object go before the deletion has ended, which keeps no machine", DeletionPolicyAnnotation+"="+policyAbandon))
	}
	return v
}

// translate shows only the text of an action that a later release of the library has added.
func (s *syncer) translate(r condition.Remedy, c clusters.Cluster) remedy {
	if translate, has := translations[library.Action(r.Action)]; has {
		return translate(s, r, c)
	}
	return elsewhere(s, r, c)
}

func elsewhere(_ *syncer, r condition.Remedy, _ clusters.Cluster) remedy { return remedy{text: r.Text} }

func byEdit(s *syncer, r condition.Remedy, _ clusters.Cluster) remedy { return s.editRemedy(r.Text) }

func byGroupAction(key actionKey) translation {
	return func(s *syncer, r condition.Remedy, c clusters.Cluster) remedy {
		return s.actionRemedy(r.Text, key, groupAtFault(key, c))
	}
}

func byMachineAction(key actionKey) translation {
	return func(s *syncer, r condition.Remedy, c clusters.Cluster) remedy {
		return s.actionRemedy(r.Text, key, machinesAtFault(r, c))
	}
}

func byErasure(s *syncer, r condition.Remedy, c clusters.Cluster) remedy {
	if c.Condition.Group == "" { // The machines belong to no group that could be erased.
		return s.actionRemedy("give those machines up, which erases their disks", actionGiveUp, machinesWithoutQuorum(c))
	}
	return byGroupAction(actionErase)(s, r, c)
}

func byResume(s *syncer, r condition.Remedy, c clusters.Cluster) remedy {
	return s.actionRemedy(resumeText(r, c), actionResume, s.storeUID())
}

func byClaim(s *syncer, r condition.Remedy, _ clusters.Cluster) remedy {
	return s.actionRemedy(r.Text, actionClaim, s.storeUID())
}

func byAdoption(s *syncer, _ condition.Remedy, _ clusters.Cluster) remedy {
	return s.actionRemedy("delete the new cluster with its data, and adopt the forgotten run", actionAdopt, s.firstForgottenRun())
}

func byReclaim(s *syncer, r condition.Remedy, _ clusters.Cluster) remedy {
	return s.actionRemedy(r.Text, actionReclaim, s.firstForgottenRun())
}

func byRestore(s *syncer, r condition.Remedy, _ clusters.Cluster) remedy {
	return s.fleets.restoreRemedy(r.Text + ", if you have a backup of it")
}

// resumeText warns of what a resume does to a cluster that has paused itself.
func resumeText(r condition.Remedy, c clusters.Cluster) string {
	if c.Condition.Reason != condition.StoreOutdated {
		return r.Text
	}
	return "if the spec is the latest, and no other operator has these machines, resume the cluster. " +
		"That replaces the machines that the store lacks, unless they are members of a quorum"
}

func (s *syncer) firstForgottenRun() string {
	if runs := s.forgottenRuns(); len(runs) > 0 {
		return string(runs[0])
	}
	return "RUN"
}

// groupAtFault returns the group that a remedy is about. Where the condition names none, it guesses one only for the logs.
func groupAtFault(key actionKey, c clusters.Cluster) string {
	groups := slices.Sorted(maps.Keys(c.Spec.Groups))
	switch {
	case c.Condition.Group != "":
		return string(c.Condition.Group)
	case key == actionLogs && len(groups) > 0:
		return string(groups[0])
	}
	return "GROUP"
}

// machinesWithoutQuorum returns the machines that are kept for their data, although they belong to no quorum of the Spec.
func machinesWithoutQuorum(c clusters.Cluster) string {
	var keys []provisioning.ExternalKey
	if c.Controller != nil {
		keys = billedWithData(c.Controller)
	}
	for _, id := range quorumsOf(c.Spec) {
		keys = slices.DeleteFunc(keys, c.InGroup(id))
	}
	return cmp.Or(formatMachines(keys...), "SLOT/ATTEMPT")
}

func billedWithData(c *provisioning.Controller) (keys []provisioning.ExternalKey) {
	state := c.Snapshot()
	isOrphanWithData := make(map[provisioning.ExternalKey]bool)
	for node := range state.All() {
		if node.Record.Orphan != nil {
			isOrphanWithData[*node.Record.Orphan] = node.Record.HasData
		}
	}
	for _, slot := range c.Billed() {
		node, hasSlot := state.Node(slot.Key.Node)
		isInSlot := hasSlot && node.Attempt == slot.Key.Attempt
		if isOrphanWithData[slot.Key] || isInSlot && node.Record.HasData {
			keys = append(keys, slot.Key)
		}
	}
	return keys
}

// machinesAtFault returns the machines that a remedy is about. Where the condition names no slot, those are the ones that are not
// up. It never guesses a machine that works, unless a whole gang is to go.
func machinesAtFault(r condition.Remedy, c clusters.Cluster) string {
	var keys []provisioning.ExternalKey
	if c.Controller != nil {
		keys = billedIn(c.Controller, c.Condition.Group)
	}
	switch slot := c.Condition.Node; {
	case len(keys) == 0, r.Action == string(library.RenewGang):
	case slot != "":
		keys = slices.DeleteFunc(keys, func(key provisioning.ExternalKey) bool { return key.Node != slot })
	default:
		for _, m := range members.List(c.Controller, c.Condition.Group) {
			keys = slices.DeleteFunc(keys, func(key provisioning.ExternalKey) bool { return key == m.Key && m.State == members.Up })
		}
	}
	return cmp.Or(formatMachines(keys...), "SLOT/ATTEMPT")
}

// billedIn returns the machines of a group that cost money or may do so.
func billedIn(c *provisioning.Controller, group provisioning.NodeGroupID) (keys []provisioning.ExternalKey) {
	inGroup := clusters.Cluster{RunID: c.Status().RunID}.InGroup(group)
	for _, slot := range c.Billed() {
		if inGroup(slot.Key) {
			keys = append(keys, slot.Key)
		}
	}
	return keys
}

func (s *syncer) editRemedy(text string) remedy {
	return remedy{text, kubectl(s.tracked.key, "edit", s.fleets.kindName())}
}

// annotateRemedy takes changes as kubectl does: KEY=VALUE sets an annotation, and KEY- removes it.
func (s *syncer) annotateRemedy(text string, changes ...string) remedy {
	return remedy{text, annotateCommand(s.fleets.kindName(), s.tracked.key, changes...)}
}

func (s *syncer) actionRemedy(text string, key actionKey, value string) remedy {
	return s.ownerRemedy(text, string(key)+"="+value)
}

// ownerRemedy is for an annotation that only counts on the owner of a run. So it also makes any other object the owner.
func (s *syncer) ownerRemedy(text, change string) remedy {
	if !s.isOwner() {
		return s.annotateRemedy(text, s.ownership(), change)
	}
	return s.annotateRemedy(text, change)
}

// ownership is the annotation with which a person says that the object is the original.
func (s *syncer) ownership() string { return OwnerAnnotation + "=" + string(s.object.GetUID()) }

func (f *Fleets) restoreRemedy(text string) remedy {
	return remedy{text, "kubectl -n " + f.config.Namespace + " replace --force -f BACKUP.yaml"}
}

func annotateCommand(resource string, key client.ObjectKey, changes ...string) string {
	return kubectl(key, "annotate", resource, append([]string{"--overwrite"}, changes...)...)
}

func deleteCommand(resource string, key client.ObjectKey) string {
	return kubectl(key, "delete", resource)
}

// kubectl returns a command line for one object.
func kubectl(key client.ObjectKey, verb, resource string, args ...string) string {
	words := []string{"kubectl"}
	if key.Namespace != "" {
		words = append(words, "-n", key.Namespace)
	}
	words = append(words, verb, resource, key.Name)
	words = append(words, args...)
	for i, word := range words {
		words[i] = quote(word)
	}
	return strings.Join(words, " ")
}

var plainWord = regexp.MustCompile(`^[A-Za-z0-9_./=,-]+$`)

// quote keeps a word from meaning anything to a shell, and a command on its line. No valid value has a control character.
func quote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	printable := strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '?'
		}
		return r
	}, truncate(word, maxSummary))
	return "'" + strings.ReplaceAll(printable, "'", `'\''`) + "'"
}
