// This file prints and checks the lines of slurm.conf for a Cloud.

package slurm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

// CloudConfig configures a [Cloud]. Prefix, Count and Node are required.
type CloudConfig struct {
	// Prefix and Count name the nodes: "cpu" and 50 are cpu[0-49]. The prefix is a host name of lower-case
	// letters, digits and hyphens that does not end in a digit. Count is at most 5,000, and less if
	// the names have more than 25 characters.
	Prefix string
	Count  int
	// Node describes the smallest machine of the group in the words of slurm.conf, such as
	// "CPUs=8 RealMemory=31000 Gres=gpu:1". Slurm refuses a machine that has less.
	Node string
	// Patience is how long a node may wait for a machine that is sold out, or is not coming for another
	// reason, before its jobs are requeued. 0 means a minute.
	Patience time.Duration
	// Pause is how long the nodes without a machine then stay closed. 0 means 5 minutes.
	Pause time.Duration
	// Configless is for machines that fetch slurm.conf from slurmctld, as those of [BootConfiglessPortable] do. Each then
	// gets the address of the first SlurmctldHost in SLURM_CONF_SERVER, and Check demands enable_configless.
	Configless bool
	// FirstNumber is the number of the first node, and Digits pads each number with leading zeros. With
	// 1 and 3, the nodes above are cpu[001-050]. A number has at most 9 digits. Like Prefix, neither may
	// change while the group has machines.
	FirstNumber, Digits int
}

// number returns the end of a node's name. The first node has the index 0.
func (c CloudConfig) number(index int) string {
	return fmt.Sprintf("%0*d", c.Digits, c.FirstNumber+index)
}

func (c CloudConfig) name(index int) string { return c.Prefix + c.number(index) }

const (
	defaultPatience = time.Minute
	defaultPause    = 5 * time.Minute

	maxCount       = 5000
	maxDigits      = 9
	maxFirstNumber = 999_000_000 // so the last number has at most maxDigits
	// maxList keeps a list of all names within the 128 KiB that Linux allows for one argument.
	maxList = 130_000
)

var (
	// prefixPattern leaves room for maxDigits in the 63 characters of a host name.
	prefixPattern = regexp.MustCompile(`^[a-z]([a-z0-9-]{0,52}[a-z-])?$`)
	nodePattern   = regexp.MustCompile(`^ *(\w+=[^\s=#]+( +|$))+$`)
	// ownSettings are those of a node that Line or Slurm's power saving set.
	ownSettings = regexp.MustCompile(`(?i)\b(NodeName|NodeAddr|NodeHostname|State)=`)
)

func (c CloudConfig) validate() error {
	var wrong []error
	check := func(ok bool, field string, value any, must string) {
		if !ok {
			wrong = append(wrong, fmt.Errorf("%w: slurm: %s is %v, must %s", provisioning.ErrInvalidConfig, field, value, must))
		}
	}
	check(prefixPattern.MatchString(c.Prefix), "Prefix", fmt.Sprintf("%.64q", c.Prefix),
		"have at most 54 lower-case letters, digits and hyphens, with a letter first and no digit last")
	check(c.Count >= 1 && c.Count <= maxCount, "Count", c.Count, fmt.Sprint("be 1 to ", maxCount))
	check(c.FirstNumber >= 0 && c.FirstNumber <= maxFirstNumber, "FirstNumber", c.FirstNumber, fmt.Sprint("be 0 to ", maxFirstNumber))
	check(c.Digits >= 0 && c.Digits <= maxDigits, "Digits", c.Digits, fmt.Sprint("be 0 to ", maxDigits))
	if wrong == nil {
		fit := maxList / len(c.name(c.Count-1)+",")
		check(c.Count <= fit, "Count", c.Count, fmt.Sprintf("be at most %d with names of this length", fit))
	}
	check(nodePattern.MatchString(c.Node) && !ownSettings.MatchString(c.Node), "Node", fmt.Sprintf("%.64q", c.Node),
		`describe a machine without its name, address and state, such as "CPUs=8 RealMemory=31000"`)
	check(c.Patience >= 0, "Patience", c.Patience, "not be negative")
	check(c.Pause >= 0, "Pause", c.Pause, "not be negative")
	return errors.Join(wrong...)
}

// PowerSaving has the lines of slurm.conf that all clouds share. The two programs do nothing, because the scaler
// reads what Slurm wants. SuspendTime only turns power saving on: the scaler's IdleTime says when a node goes.
const PowerSaving = `ResumeProgram=/bin/true
SuspendProgram=/bin/true
SuspendTime=315360000
SuspendTimeout=1
ResumeTimeout=1800
ResumeRate=0
SuspendRate=0
SlurmctldParameters=cloud_reg_addrs
PrivateData=cloud
TreeWidth=65533
`

// neededLines returns all lines of slurm.conf but the partition. docs/slurm.md has the same ones.
func (c *Cloud) neededLines() string {
	lines := PowerSaving + "PrologFlags=Alloc\n" // see "New nodes" in the package's comment
	if c.config.Configless {
		lines = strings.Replace(lines, "cloud_reg_addrs", "cloud_reg_addrs,enable_configless", 1)
	}
	return lines + c.sharingLines() + c.gresLine() + strings.TrimSpace(c.Line())
}

// gresLine declares the types of the nodes' generic resources. It is empty if they have none.
func (c *Cloud) gresLine() string {
	var types []string
	for word := range strings.FieldsSeq(c.config.Node) {
		if key, value, _ := strings.Cut(word, "="); strings.EqualFold(key, "Gres") {
			for resource := range strings.SplitSeq(strings.Trim(value, `"`), ",") {
				name, _, _ := strings.Cut(resource, ":")
				types = append(types, name)
			}
		}
	}
	if len(types) == 0 {
		return ""
	}
	slices.Sort(types)
	return "GresTypes=" + strings.Join(slices.Compact(types), ",") + "\n"
}

// sharingLines lets several jobs share a node. Without them, Slurm 22.05 gives each job a whole node, so 20 jobs
// of one CPU would rent 20 machines. A job that names no memory gets the share of its CPUs, rounded down to 100 MB.
func (c *Cloud) sharingLines() string {
	const byResources = "SelectType=select/cons_tres\n"
	cpus, memory := c.declared("CPUs"), c.declared("RealMemory")
	if cpus <= 0 || memory/cpus < 100 {
		return byResources + "SelectTypeParameters=CR_CPU\n"
	}
	return fmt.Sprintf("%sSelectTypeParameters=CR_CPU_Memory\nDefMemPerCPU=%d\n", byResources, memory/cpus/100*100)
}

// declared returns a number of [CloudConfig.Node], or 0 if that has no such number.
func (c *Cloud) declared(setting string) int {
	for word := range strings.FieldsSeq(c.config.Node) {
		key, value, _ := strings.Cut(word, "=")
		if number, err := strconv.Atoi(value); err == nil && strings.EqualFold(key, setting) {
			return number
		}
	}
	return 0
}

// Line returns the line of slurm.conf that declares the nodes. Add them to any partitions.
func (c *Cloud) Line() string {
	return fmt.Sprintf("NodeName=%s %s State=CLOUD\n", c.hostlist(), strings.Join(strings.Fields(c.config.Node), " "))
}

func (c *Cloud) hostlist() string {
	if c.config.Count == 1 {
		return c.names[0]
	}
	return fmt.Sprintf("%s[%s-%s]", c.config.Prefix, c.config.number(0), c.config.number(c.config.Count-1))
}

// Check compares the running slurmctld with the configuration. Call it at the start, to learn of a mistake at
// once. After a mismatch, the error wraps [provisioning.ErrInvalidConfig] and has the lines that are needed.
// Surveys fail with the same error until it is mended. Of [CloudConfig.Node], Check compares CPUs, RealMemory,
// ThreadsPerCore, Gres, Features and Weight.
func (c *Cloud) Check(ctx context.Context) error {
	text, err := run(ctx, "scontrol", "show", "config")
	if err != nil {
		return err
	}
	has := parseSettings(text)
	nodes, err := listNodes(ctx)
	if err != nil {
		return err
	}
	nodesErr := c.findNodes(nodes)
	if nodesErr == nil {
		nodesErr = c.compareNodes(nodes)
	}
	if err := errors.Join(c.compareSettings(has), nodesErr); err != nil {
		return c.mismatch(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.settings = has
	return nil
}

// Warnings returns the settings that cost money, put jobs at risk or have no effect, each with its remedy. It does not call
// Slurm, and returns nothing until [Cloud.Check] or a survey has succeeded.
func (c *Cloud) Warnings() (warnings []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.settings["SelectType"] == "select/linear" && c.declared("CPUs") != 1 {
		warnings = append(warnings, "Slurm gives each job a whole node, so even a job of one CPU rents a machine; to let jobs share nodes, put these lines into slurm.conf: "+
			strings.Join(strings.Fields(c.sharingLines()), ", "))
	}
	if slices.ContainsFunc(expand(exemptCount.ReplaceAllString(c.settings["SuspendExcNodes"], "")), func(name string) bool { return slices.Contains(c.names, name) }) {
		warnings = append(warnings, "SuspendExcNodes has nodes of this range, and they are given back like all others when they are idle; take them out there, and keep warm machines instead")
	}
	if flags, known := c.settings["PrologFlags"]; known && !slices.Contains(strings.Split(flags, ","), "Alloc") && c.settings["ReturnToService"] != "2" {
		warnings = append(warnings, "a reconfigure or a restart of slurmctld can end a job that spans several new nodes, because Slurm takes them for rebooted; add Alloc to PrologFlags in slurm.conf")
	}
	return warnings
}

// exemptCount matches the ":4" of "cpu[0-9]:4" in SuspendExcNodes.
var exemptCount = regexp.MustCompile(`:\d+`)

func (c *Cloud) mismatch(err error) error {
	return fmt.Errorf("%w: slurm: %w\nIf the prefix, the number and the description of the nodes are right, slurm.conf needs these lines, a partition with the nodes, and then a restart of slurmctld:\n%s",
		provisioning.ErrInvalidConfig, err, c.neededLines())
}

// settings are those of the running slurmctld, by the names that "scontrol show config" prints.
type settings map[string]string

var settingPattern = regexp.MustCompile(`(?m)^(\w+(?:\[\d+\])?) += (.*)$`)

func parseSettings(text string) settings {
	has := make(settings)
	for _, setting := range settingPattern.FindAllStringSubmatch(text, -1) {
		has[setting[1]] = setting[2]
	}
	return has
}

func (c *Cloud) compareSettings(has settings) error {
	var wrong []error
	check := func(ok bool, key, must string) {
		if !ok {
			wrong = append(wrong, fmt.Errorf("%s is %q, must %s", key, has[key], must))
		}
	}
	number := func(key string) int {
		digits, _, _ := strings.Cut(has[key], " ")
		n, _ := strconv.Atoi(digits) // INFINITE and NONE are 0
		return n
	}
	parameters, learnsAddresses := strings.ToLower(has["SlurmctldParameters"]), has["SLURM_VERSION"] >= "23.11"
	check(strings.HasPrefix(has["ResumeProgram"], "/"), "ResumeProgram", "be set")
	check(strings.HasPrefix(has["SuspendProgram"], "/"), "SuspendProgram", "be set")
	check(number("SuspendTime") > 0, "SuspendTime", "be set")
	check(number("ResumeTimeout") > 60, "ResumeTimeout", "allow for several boots")
	check(learnsAddresses || strings.Contains(parameters, "cloud_reg_addrs"), "SlurmctldParameters", "have cloud_reg_addrs")
	check(learnsAddresses || number("TreeWidth") >= c.config.Count, "TreeWidth", "be above the number of nodes, which do not know each other's addresses")
	check(!strings.Contains(parameters, "idle_on_node_suspend"), "SlurmctldParameters", "not have idle_on_node_suspend, which opens nodes that get no machine")
	if c.config.Configless {
		check(strings.Contains(parameters, "enable_configless"), "SlurmctldParameters", "have enable_configless, so that the machines can fetch slurm.conf")
		check(has.confServer() != "", firstHost, "be set, together with SlurmctldPort")
	}
	return errors.Join(wrong...)
}

func (c *Cloud) findNodes(nodes cluster) error {
	for _, name := range c.names {
		if !nodes[name].is("CLOUD") {
			return fmt.Errorf("there is no node %s with State=CLOUD, or Slurm hides it for lack of PrivateData=cloud%s", name, c.numberingHint(nodes))
		}
	}
	return nil
}

// numberingHint says how to begin at Slurm's first node with the prefix. It is empty if Slurm has no such node,
// or has the one at which the cloud begins.
func (c *Cloud) numberingHint(nodes cluster) string {
	var numbers []string
	for name, n := range nodes {
		if number, ok := strings.CutPrefix(name, c.config.Prefix); ok && n.is("CLOUD") && number != "" && strings.Trim(number, "0123456789") == "" {
			numbers = append(numbers, number)
		}
	}
	if len(numbers) == 0 || slices.Contains(numbers, c.config.number(0)) {
		return ""
	}
	first := slices.MinFunc(numbers, func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) })
	return fmt.Sprintf("; to begin at %s, set firstNumber to %s and digits to %d", c.config.Prefix+first, cmp.Or(strings.TrimLeft(first, "0"), "0"), len(first))
}

// shownAs has the settings of a node that Check compares, and their names in scontrol.
var shownAs = map[string]string{"cpus": "CPUTot", "realmemory": "RealMemory", "gres": "Gres", "feature": "AvailableFeatures",
	"features": "AvailableFeatures", "threadspercore": "ThreadsPerCore", "weight": "Weight"}

// socketsPattern matches what Slurm adds to the GPUs of a node that has registered, as in gpu:2(S:0-1).
var socketsPattern = regexp.MustCompile(`\([^)]*\)`)

func (c *Cloud) compareNodes(nodes cluster) error {
	for _, index := range []int{-1, c.config.Count} {
		if beyond := c.config.name(index); c.config.FirstNumber+index >= 0 && nodes[beyond].is("CLOUD") {
			return fmt.Errorf("there is a node %s, but only %s would get machines", beyond, c.hostlist())
		}
	}
	for _, name := range c.names {
		n := nodes[name]
		if slices.Contains([]string{"", "(null)"}, n.fields["Partitions"]) {
			return fmt.Errorf("the node %s is in no partition", name)
		}
		if !n.is("POWERED_DOWN") { // it shows what its machine has reported, and that must not stop the surveys
			continue
		}
		for word := range strings.FieldsSeq(c.config.Node) {
			key, want, _ := strings.Cut(word, "=")
			field := shownAs[strings.ToLower(key)]
			if has := socketsPattern.ReplaceAllString(n.fields[field], ""); field != "" && !isSameSet(has, want) {
				return fmt.Errorf("the node %s has %s=%s, must have %s", name, key, has, want)
			}
		}
	}
	return nil
}

// isSameSet compares two lists with commas, in any order.
func isSameSet(a, b string) bool {
	sorted := func(list string) []string { return slices.Sorted(strings.SplitSeq(strings.Trim(list, `"`), ",")) }
	return slices.Equal(sorted(a), sorted(b))
}
