package config

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestASecretIsKnownByItsNameOrItsValue(t *testing.T) {
	for variable, value := range map[string]string{
		"DB_PASS": "hunter2", "MYSQL_PWD": "hunter2", "PGPASSWORD": "hunter2", "LDAP_PASSWD": "hunter2",
		"STRIPE_KEY": "sk_live_" + strings.Repeat("a", 24), "GH": "ghp_" + strings.Repeat("a", 36),
		"SIGNER": "-----BEGIN EC PRIVATE KEY-----\nAAAA",
	} {
		assert.True(t, looksSecret(variable, value), variable)
	}
	for variable, value := range map[string]string{
		"BYPASS": "cache", "PROXY_PASS": "http://app:80", "RENDER_PASS": "2", "CACHE_KEY": "v1", "PWD": "/srv", "JOB_PWD": "/srv",
		"HTPASSWD": "/etc/nginx/htpasswd", "FIRST_PASS": "yes",
		"COMMIT": strings.Repeat("a", 40), "CA": "-----BEGIN CERTIFICATE-----\nAAAA",
	} {
		assert.False(t, looksSecret(variable, value), variable)
	}
}

func TestASwitchIsNoSecret(t *testing.T) {
	assert.False(t, looksSecret("USE_AUTH_TOKEN", "True"))
	assert.True(t, looksSecret("USE_AUTH_TOKEN", "hf_abc"))
}
