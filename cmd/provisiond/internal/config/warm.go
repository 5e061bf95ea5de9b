// This file reads the number of warm machines, which may follow working hours.

package config

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // a static binary may run where there are no zones

	"github.com/swactor/provisioning"
)

// period is a number of warm machines at some times of the week.
type period struct {
	count    int
	days     weekdays // on which it begins
	from, to minute   // if to is not after from, it is on the next day
	zone     *time.Location

	line         int  // in the file
	endLacksZero bool // to is written as "5:00", and not as "05:00"
}

// warmKeys is a number, or a list of periodKeys.
type warmKeys struct{ json.RawMessage }

func (warmKeys) schema() *schema {
	return &schema{Types: jsonTypes{jsonInteger, jsonArray}, Items: schemaOf(reflect.TypeFor[periodKeys]())}
}

type periodKeys struct {
	Count int      `json:"count" required:"true" doc:"The number of warm machines. Where periods overlap, the largest count holds."`
	Days  weekdays `json:"days" doc:"The days on which the period begins, such as mon-fri or [sat, sun]. Default: all."`
	From  clock    `json:"from" doc:"The time of day at which the period begins, such as 08:00."`
	To    clock    `json:"to" doc:"The time of day at which the period ends, which may be on the next day."`
	Zone  string   `json:"zone" doc:"The time zone, such as Europe/Berlin. Required with days or times."`
}

// WarmAt returns the number of warm machines at a time: the largest count of the periods that
// contain it, or 0. Periods follow the clock on the wall, also when that is changed for the summer.
func (j *Jobs) WarmAt(t time.Time) int {
	count := 0
	for _, p := range j.warm {
		if p.contains(t) {
			count = max(count, p.count)
		}
	}
	return count
}

func (p period) contains(t time.Time) bool {
	t = t.In(p.zone)
	now, today := minute(60*t.Hour()+t.Minute()), t.Weekday()
	if p.from < p.to {
		return p.days.has(today) && p.from <= now && now < p.to
	}
	return p.days.has(today) && p.from <= now || p.days.has((today+6)%7) && now < p.to
}

const maxPeriods = 50

func (r *reader) warm(key string, text json.RawMessage, most int) []period {
	if text == nil || r.isFull() {
		return nil
	}
	checkCount := func(count int) string {
		if count < 0 || count > most && most > 0 {
			return fmt.Sprintf("is %d; write a number from 0 to max, which is %d", count, most)
		}
		return ""
	}
	var count int
	if json.Unmarshal(text, &count) == nil {
		if problem := checkCount(count); problem != "" {
			r.fault(key, "%s", problem)
		}
		return []period{{count: count, days: everyDay, zone: time.UTC}}
	}
	var list []periodKeys
	doc, faults := provisioning.ParseDocument(text, &list)
	if text[0] != '[' || len(list) > maxPeriods {
		r.isUnreadable = true
		r.fault(key, `must be a number, or a list of up to %d periods; write 2, or [{count: 2, days: mon-fri, from: "08:00", to: "19:00", zone: Europe/Berlin}]`, maxPeriods)
		return nil
	}
	// The list is a document of its own, which begins in the line of its key.
	above := r.doc.Line(key) - 1
	r.addDecodeFaults(doc, faults, key, above)
	var periods []period
	for i, keys := range list {
		item := fmt.Sprintf("[%d]", i)
		has := func(name string) bool { return slices.Contains(doc.Keys(item), name) }
		fault := func(name, problem string) { r.faultAt(above+doc.Line(item+"."+name), key+item+"."+name, problem) }
		p := period{count: keys.Count, days: cmp.Or(keys.Days, everyDay), from: keys.From.minute, to: keys.To.minute, zone: time.UTC,
			line: above + doc.Line(item), endLacksZero: keys.To.lacksZero}
		if !has("count") {
			fault("count", "is missing; set it to the number of warm machines in this period")
		} else if problem := checkCount(p.count); problem != "" {
			fault("count", problem)
		}
		switch {
		case has("from") && !has("to"):
			fault("to", `is missing; set it to the end of the period, such as "19:00"`)
		case has("to") && !has("from"):
			fault("from", `is missing; set it to the start of the period, such as "08:00"`)
		case p.from == endOfDay:
			fault("from", `is the end of the day; write "00:00", and name the next day`)
		case has("from") && p.from == p.to && !r.hasFaults(key+item+".from"):
			fault("to", "is the same as from; leave both out for whole days")
		}
		if has("zone") || has("days") || has("from") {
			var err error
			// LoadLocation takes "" for UTC, and "Local" would differ between the hosts of one service.
			if p.zone, err = time.LoadLocation(keys.Zone); err != nil || keys.Zone == "" || keys.Zone == "Local" {
				r.isUnreadable = true // no other clock may take its place
				fault("zone", "must say whose clock the period follows; write a zone such as Europe/Berlin, America/New_York or UTC")
			}
		}
		periods = append(periods, p)
	}
	return periods
}

// minute is a time of day, in minutes after midnight.
type minute int

const endOfDay minute = 24 * 60

// clock is a minute as it is written.
type clock struct {
	minute
	lacksZero bool // its hour has one digit
}

func (clock) schema() *schema {
	return &schema{Types: jsonTypes{jsonString}, Pattern: `^\d\d?:\d\d$`, Advice: `Use a time of day from "00:00" to "24:00".`}
}

func (c *clock) UnmarshalJSON(text []byte) error {
	if string(text) == `"24:00"` {
		c.minute = endOfDay
		return nil
	}
	t, err := time.Parse(`"15:04"`, string(text))
	if err != nil {
		return errors.New(`is not a time of day; write one from "00:00" to "24:00"`)
	}
	c.minute, c.lacksZero = minute(60*t.Hour()+t.Minute()), len(text) < len(`"15:04"`)
	return nil
}

// weekdays has a bit for each [time.Weekday].
type weekdays uint8

const everyDay weekdays = 1<<7 - 1

func (w weekdays) has(day time.Weekday) bool { return w&(1<<day) != 0 }

func (weekdays) schema() *schema {
	return &schema{Types: jsonTypes{jsonString, jsonArray}, Items: &schema{Types: jsonTypes{jsonString}}}
}

// UnmarshalJSON reads a day, a range such as "fri-mon", or several of them in a list or with commas.
func (w *weekdays) UnmarshalJSON(text []byte) error {
	wrong := errors.New("must name days of the week; write a range such as mon-fri, or a list such as [sat, sun]")
	items := make([]string, 1)
	if json.Unmarshal(text, &items[0]) != nil && json.Unmarshal(text, &items) != nil {
		return wrong
	}
	for item := range strings.SplitSeq(strings.Join(items, ","), ",") {
		first, last, isRange := strings.Cut(strings.ReplaceAll(item, "–", "-"), "-")
		if !isRange {
			last = first
		}
		from, to := weekdayOf(first), weekdayOf(last)
		if from < 0 || to < 0 {
			return wrong
		}
		for *w |= 1 << to; from != to; from = (from + 1) % 7 {
			*w |= 1 << from
		}
	}
	return nil
}

// weekdayOf takes the English name of a day, or its first three letters. It returns -1 for any other.
func weekdayOf(name string) time.Weekday {
	name = strings.TrimSpace(name)
	for day := time.Sunday; day <= time.Saturday; day++ {
		if strings.EqualFold(name, day.String()) || strings.EqualFold(name, day.String()[:3]) {
			return day
		}
	}
	return -1
}
