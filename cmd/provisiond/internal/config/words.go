// This file puts the library's messages into the words of provisiond. The library names its fields and methods, such
// as HaltAfter and Retry, but a user of provisiond knows only the keys of the file and the commands.

package config

import "regexp"

// rewording replaces what a pattern matches. Its text may refer to a group of the pattern, as in ${1}.
type rewording struct {
	pattern *regexp.Regexp
	text    string
}

func say(pattern, text string) rewording { return rewording{regexp.MustCompile(pattern), text} }

// phrases has the library's messages that a user of provisiond can meet. They are mixed with the user's own text,
// such as the name of an image or a job, so a pattern is never a name alone. It also has the library's words around it.
//
// A pattern begins with plain text, which is found quickly even in the list of all slots of a large fleet.
// A text has no quote and no backslash, because it may go into a string of JSON or of the log.
var phrases = []rewording{
	// The actions.
	say(`Retry, another spec, or a larger HaltAfter`, "provisiond retry, a corrected file, or a larger rollout.haltAfter"),
	say(`the time, or Replace, Retire or Retry`, "the time, or provisiond drain or retry"),
	say(`paused: until Resume `, "paused: until provisiond resume "),
	say(`, and Resume destroys them`, ", and provisiond resume destroys them"),
	say(`(waits for )Resume(, because )`, "${1}provisiond resume${2}"),
	say(`Resume, or a start with the old store`, "provisiond resume, or a start with the old store"),
	say(`, so call Teardown again`, ", so give provisiond teardown again"),
	say(`, or NodeAlive`, ", or a report of the machine"),
	say(`, because Run is not running`, ", because the controller does not run"),

	// The keys of the service and of a group.
	say(`a new cluster needs another RunID`, "a new cluster needs another name in the key run"),
	say(`would exceed MaxSpendPerHour`, "would exceed maxSpendPerHour"),
	say(`open and within MaxSpendPerHour`, "open and within maxSpendPerHour"),
	say(`in use, and Max is `, "in use, and jobs.max is "),
	say(`Max is (\d+, and some machines take no job)`, "jobs.max is ${1}"),
	say(`set Rollout\.MaxUnavailable to `, "set rollout.maxUnavailable to "),
	say(`lower Count \(in a pool, Max\)`, "lower count or jobs.max"),
	say(`set Capacity\.ReturnAfterSeconds to `, "set capacity.returnAfterSeconds to "),
	say(`Warm instead of Reserve`, "jobs.warm instead of jobs.reserve"),
	say(`three times the Interval\b`, "three times home.interval"),
	say(`If Prefix, Count and Node are right`, "If jobs.prefix, jobs.max and jobs.node are right"),
	say(`(: )boot\.args\b`, "${1}command"), // the first field in a list of changes
	say(`(, )boot\.args\b`, "${1}command"), // a later one
	say(`(: )boot\.env\b`, "${1}env"),
	say(`(, )boot\.env\b`, "${1}env"),

	// The keys of providers and job systems.
	say(`is not in Config\.Reads of`, "is not in reads of"),
	say(`a subnet: Config\.ZoneSubnets has`, "a subnet: zoneSubnets has"),
	say(`UserData that is no script`, "user data other than a shell script"),
	say(`phonehome with scripts only`, "a shell script"),
	say(`check the URL and the Scope,`, "check the url and the scope,"),
	say(`Gitea does not know the Token`, "Gitea does not know the token"),
	say(`the Token must be that of`, "the token must be that of"),
	say(`check the Token, which may have expired, or the AppID and AppKey`, "check the token, which may have expired, or appId and appKeyFile"),
	say(`the Organization, or the repository that owns the runners`, "the scope"),
	say(`the RunnerGroup(, and the permission)`, "runnerGroup${1}"),

	// The limits for which the file has no key.
	say(`three times the CheckInterval of`, "three times the check interval of"),
	say(`takes longer than InventoryInterval`, "takes longer than the time between two lists"),
	say(`as many tries as CancelLimit allows`, "the last try"),
	say(`as often as CancelLimit allows`, "too often"),
}

// Reword returns a text in which the library's messages name the keys of the file and the commands. All else stays
// as it is, and so does a text that is reworded already. The text may be a line of the log or a document in JSON.
func Reword(text string) string {
	for _, p := range phrases {
		if p.pattern.MatchString(text) { // spares the copy
			text = p.pattern.ReplaceAllString(text, p.text)
		}
	}
	return text
}

// settingKeys has the fields that a job system names when it refuses its settings, and their keys.
var settingKeys = map[string]string{"URL": "url", "Organization": "scope", "Scope": "scope", "Repositories": "repositories",
	"RunnerGroup": "runnerGroup", "Labels": "labels", "Requires": "requires", "Token": "the token",
	"AppID": "appId", "AppKey": "the key in appKeyFile", "\n": "; "}

var (
	libraryPrefix = regexp.MustCompile(`(?m)^provisioning: [^:]*: \w+: `)
	// refusalPart matches a quoted text, a line break or a word. A word may be a path, such as acme/URL-tools.
	refusalPart = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|\n|\w[\w./-]*`)
)

// inOurWords returns the library's refusal of some settings with the keys of the file in place of its fields.
func inOurWords(err error) string {
	return refusalPart.ReplaceAllStringFunc(Reword(libraryPrefix.ReplaceAllString(err.Error(), "")), func(part string) string {
		if key, isField := settingKeys[part]; isField {
			return key
		}
		return part
	})
}
