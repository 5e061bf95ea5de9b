package ec2provisioning

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/ec2/internal/ec2test"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// issuer is EC2, STS and the credential service of a container. Its keys last an hour.
type issuer struct {
	*ec2test.Server
	provider *Provider // uses the default credentials
	issued   int
	header   http.Header // of the last call of EC2
}

func newIssuer(t *testing.T) *issuer {
	t.Setenv("AWS_ENDPOINT_URL_STS", wireURL+"/sts/")
	s := &issuer{Server: ec2test.New()}
	var err error
	s.provider, err = New(Config{Region: "eu-central-1", Secret: make(sshboot.Secret, 32), URL: wireURL,
		HTTPClient: &http.Client{Transport: &providertest.Wire{Handler: s}}})
	require.NoError(t, err)
	return s
}

func (s *issuer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	expiry := time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
	switch r.URL.Path {
	case "/container":
		s.issued++
		fmt.Fprintf(w, `{"AccessKeyId": "key%d", "SecretAccessKey": "s", "Token": "session", "Expiration": %q}`, s.issued, expiry)
	case "/sts/":
		s.issued++
		fmt.Fprintf(w, `<%[1]sResponse><%[1]sResult><Credentials><AccessKeyId>key%d</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
			<SessionToken>session</SessionToken><Expiration>%s</Expiration></Credentials></%[1]sResult></%[1]sResponse>`, r.PostFormValue("Action"), s.issued, expiry)
	default:
		s.header = r.Header
		s.Server.ServeHTTP(w, r)
	}
}

// signer makes a call and returns the ID of the key that signed it.
func (s *issuer) signer(t *testing.T) string {
	_, err := s.provider.find(t.Context(), "client-token", "t")
	require.NoError(t, err)
	return regexp.MustCompile(`Credential=(\w+)/`).FindStringSubmatch(s.header.Get("Authorization"))[1]
}

// setFile writes a file and names it in a variable.
func setFile(t *testing.T, variable, content string) {
	file := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
	t.Setenv(variable, file)
}

func TestRolesAreRenewed(t *testing.T) {
	const role = "arn:aws:iam::123456789012:role/fleet"
	for name, configure := range map[string]func(*testing.T){
		"container": func(t *testing.T) { t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", wireURL+"/container") },
		"web identity": func(t *testing.T) {
			t.Setenv("AWS_ROLE_ARN", role)
			setFile(t, "AWS_WEB_IDENTITY_TOKEN_FILE", "token")
		},
		"profile": func(t *testing.T) {
			setFile(t, "AWS_CONFIG_FILE", "[default]\nrole_arn="+role+"\nsource_profile=a\n[profile a]\naws_access_key_id=a\naws_secret_access_key=s\n")
		},
	} {
		virtual(t, name, func(t *testing.T) {
			configure(t)
			s := newIssuer(t)
			require.Equal(t, "key1", s.signer(t))
			require.Equal(t, "key1", s.signer(t))
			time.Sleep(time.Hour - 30*time.Second)
			require.Equal(t, "key2", s.signer(t))
			require.Equal(t, "session", s.header.Get("X-Amz-Security-Token"))
			require.Equal(t, sshboot.UserAgent, s.header.Get("User-Agent"))
		})
	}
}

// Credentials that appear or change while the service runs are found.
func TestCredentialsChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newIssuer(t)
		_, err := s.provider.CreateLease(t.Context(), providertest.Request(group.Shape))
		require.ErrorIs(t, err, provisioning.ErrNotStarted)
		require.ErrorContains(t, err, "AWS_EC2_METADATA_DISABLED")
		t.Setenv("AWS_PROFILE", "fleet")
		for _, id := range []string{"first", "rotated"} {
			setFile(t, "AWS_SHARED_CREDENTIALS_FILE", "[fleet]\naws_access_key_id="+id+"\naws_secret_access_key=s\n")
			time.Sleep(reloadAfter)
			require.Equal(t, id, s.signer(t))
			s.Refuse("RunInstances", "RequestExpired")
			_, err = s.provider.CreateLease(t.Context(), providertest.Request(group.Shape))
			providertest.Failed(t, err, provisioning.ClassRejected, nil)
		}
		t.Setenv("AWS_SECRET_ACCESS_KEY", "s")
		for _, id := range []string{"variable", "changed"} {
			t.Setenv("AWS_ACCESS_KEY_ID", id)
			require.Equal(t, id, s.signer(t))
		}
	})
}

// After one answer, signatures have the time of EC2.
func TestClockSkew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := ec2test.New()
		p := wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			now := time.Now().UTC().Add(time.Hour)
			w.Header().Set("Date", now.Format(http.TimeFormat))
			if signed, err := time.Parse("20060102T150405Z", r.Header.Get("X-Amz-Date")); err != nil || now.Sub(signed).Abs() > 5*time.Minute {
				s.Refuse("RunInstances", "RequestExpired")
			}
			s.ServeHTTP(w, r)
		}), Config{})
		_, err := p.CreateLease(t.Context(), providertest.Request(group.Shape))
		require.ErrorContains(t, err, "RequestExpired")
		_, err = p.CreateLease(t.Context(), providertest.Request(group.Shape))
		require.NoError(t, err)
	})
}
