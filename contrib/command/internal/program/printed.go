// This file reads addresses and times in the forms in which the tools of clouds print them.

package program

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// placeholders are the words that tools print for a missing value, in lower case: "null" is from
// jq's string interpolation, "None" from Python, and "<none>" and "<nil>" from tools written in Go.
var placeholders = []string{"", "null", "none", "nil", "<none>", "<nil>", "n/a", "-"}

func isPlaceholder(text string) bool { return slices.Contains(placeholders, strings.ToLower(text)) }

// readAddress returns "" if a machine has no address yet. Vultr prints 0.0.0.0 until then. A
// connection to that address, or to "::", would reach the computer of the service itself.
func readAddress(text string) string {
	text = strings.TrimSpace(text)
	if ip, err := netip.ParseAddr(strings.Trim(text, "[]")); err == nil && ip.Unmap().IsUnspecified() || isPlaceholder(text) {
		return ""
	}
	return text
}

// timeLayouts are what may follow the date and its separator. Each also takes a fraction of a second.
var timeLayouts = []string{"15:04:05Z07:00", "15:04:05Z0700", "15:04:05Z07", "15:04:05 Z07:00", "15:04:05 Z0700", "15:04:05 Z0700 MST", "15:04:05 UTC", "15:04:05"}

// readTime reads a JSON string or number. It returns zero for a placeholder, and takes a time
// without a zone to be in UTC.
func readTime(value json.RawMessage) (time.Time, error) {
	var text string
	if json.Unmarshal(value, &text) != nil { // a number, or no value at all
		text = string(value)
	}
	if text = strings.TrimSpace(text); isPlaceholder(text) || text == "0" {
		return time.Time{}, nil
	}
	// A Unix time has 10 digits in seconds and 13 in milliseconds, from 2001 until 2286. Other
	// numbers, such as 20260102, would make a new machine look old.
	switch number, err := strconv.ParseFloat(text, 64); {
	case err == nil && 1e9 <= number && number < 1e10:
		return time.UnixMilli(int64(number * 1000)).UTC(), nil
	case err == nil && 1e12 <= number && number < 1e13:
		return time.UnixMilli(int64(number)).UTC(), nil
	}
	for _, date := range []string{"2006-01-02T", "2006-01-02 "} {
		for _, layout := range timeLayouts {
			if t, err := time.Parse(date+layout, text); err == nil {
				return t, nil
			}
		}
	}
	return time.Time{}, fmt.Errorf("%.100s is no time such as 2026-01-02T03:04:05Z, and no Unix time", value)
}
