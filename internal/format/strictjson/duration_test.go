package strictjson

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"90s": 90 * time.Second, "-1h": -time.Hour, "2d": 48 * time.Hour, "1.5d": 36 * time.Hour, "1d12h30m": 36*time.Hour + 30*time.Minute,
		"48:00:00": 48 * time.Hour, "0:05:30": 330 * time.Second, "2-12:00:00": 60 * time.Hour,
	} {
		got, err := parseDuration(text)
		assert.NoError(t, err, text)
		assert.Equal(t, want, got, text)
	}
	for _, text := range []string{"", "d", "2", "12:30", "2-12", "1:60:00", "1d12", "1d-1h", "1h1d", "2days", "106752d", "106751d24h"} {
		_, err := parseDuration(text)
		assert.Error(t, err, text)
	}
}
