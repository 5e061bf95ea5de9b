package ec2provisioning

import (
	"log"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// ownVariables has the developer's AWS variables. Only TestAccount uses them, and only with -rent.
var ownVariables = map[string]string{}

// TestMain keeps the tests from the developer's credentials and from the metadata service.
// Tests of the credential chain must also set Config.HTTPClient, because the SDK has its own.
func TestMain(m *testing.M) {
	safe := map[string]string{}
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			safe[name] = ""
		}
	}
	safe["AWS_EC2_METADATA_DISABLED"], safe["AWS_CONFIG_FILE"], safe["AWS_SHARED_CREDENTIALS_FILE"] = "true", os.DevNull, os.DevNull
	for name, value := range safe {
		ownVariables[name] = os.Getenv(name)
		if err := os.Setenv(name, value); err != nil {
			log.Fatal(err)
		}
	}
	http.DefaultClient = providertest.Loopback()
	m.Run()
}
