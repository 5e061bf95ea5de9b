// This file warns of a written 0 that the library takes for "not set". A cap of 0, for example, is no cap.

package config

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/swactor/provisioning"
)

// zeroMeanings has each key whose 0 stands for a default. A "*" is any name, or any item of a list. The keys that
// are not here refuse 0, as jobs.max does, or mean what they say, as jobs.warm does.
var zeroMeanings = []struct {
	key, means, remedy string
	applies            func(*Group) bool // nil if it always does
}{
	{key: "maxSpendPerHour", means: "no cap", remedy: `remove it, or write a cap; "provisiond pause" stops the renting`},
	{key: "home.interval", means: "10s", remedy: "remove it, or write 10ms to 30s"},
	{key: "systems.*.github.runnerGroup", means: "the default group", remedy: "remove it, or write the ID of a group"},
	{key: "groups.*.jobs.idleTime", means: "10m", remedy: "write 1s to give a spare machine back at once",
		applies: func(g *Group) bool { return g.Jobs.BilledPer == 0 }},
	{key: "groups.*.jobs.maxJobTime", means: "24h", remedy: "write a time above that of your longest job"},
	{key: "groups.*.jobs.offlineTime", means: "5m", remedy: "remove it, or write how long an agent may take to connect"},
	{key: "groups.*.jobs.zeroAfter", means: "never", remedy: "remove it, or write a time such as 1h"},
	{key: "groups.*.rollout.haltAfter", means: "3", remedy: "remove it, or write after how many failures a rollout halts, or -1 for never"},
	{key: "groups.*.health.maxUnreplaced", means: "no limit", remedy: "remove it, or write 100% if you mean that"},
	{key: "groups.*.rollout.surge", means: "1", remedy: "add maxUnavailable: 1 to replace machines without an additional one",
		applies: func(g *Group) bool { return g.Spec.Rollout.MaxUnavailable == 0 }},
	{key: "groups.*.rollout.maxUnavailable", means: "the default of this group, with which a rollout takes machines down first", remedy: "remove it, or set surge if the group allows one",
		applies: func(g *Group) bool {
			return g.Spec.Rollout.MaxUnavailable != 0 || g.Spec.Rollout.Surge == 0 && g.Jobs != nil && g.Jobs.System.Kind == Slurm
		}},
	{key: "groups.*.health.toleranceSeconds", means: "10m", remedy: "remove it, or write 3m or more"},
	{key: "groups.*.health.maxAgeSeconds", means: "no limit", remedy: "remove it, or write an age such as 7d"},
	{key: "groups.*.capacity.returnAfterSeconds", means: "never", remedy: "remove it, or write a time such as 10m"},
	{key: "groups.*.capacity.alternatives.*.pricePerHour", means: "that the price is unknown", remedy: "remove it, or write the price"},
	{key: "groups.*.capacity.alternatives.*.shape.diskGB", means: "the disk of the group", remedy: "remove it, or write a size"},
	{key: "groups.*.shape.diskGB", means: "the provider's default", remedy: "remove it, or write a size"},
}

// zeroText matches a number, a share or a duration of 0, such as 0, 0%, 0s or 00:00:00.
var zeroText = regexp.MustCompile(`^[^1-9]*0[^1-9]*$`)

func (w *warner) zeros() {
	for _, zero := range zeroMeanings {
		visit(w.source.values, "", strings.Split(zero.key, "."), func(key string, value any) {
			name, _, _ := strings.Cut(strings.TrimPrefix(key, "groups."), ".")
			g := w.Group(provisioning.NodeGroupID(name)) // nil in a tryout, which has only one of the groups
			if zeroText.MatchString(fmt.Sprint(value)) && (zero.applies == nil || g != nil && zero.applies(g)) {
				w.warn(key, "is 0, which means %s; %s", zero.means, zero.remedy)
			}
		})
	}
}

// visit calls found for each value of decoded JSON that a pattern matches, in no particular order. key is the path of value.
func visit(value any, key string, pattern []string, found func(key string, value any)) {
	if len(pattern) == 0 {
		found(strings.TrimPrefix(key, "."), value)
		return
	}
	switch value := value.(type) {
	case map[string]any:
		for name, member := range value {
			if pattern[0] == "*" || pattern[0] == name {
				visit(member, join(key, name), pattern[1:], found)
			}
		}
	case []any:
		for i, item := range value {
			visit(item, fmt.Sprintf("%s[%d]", key, i), pattern[1:], found)
		}
	}
}
