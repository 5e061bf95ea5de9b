// This file finds the credentials that the aws command would use.

package ec2provisioning

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
)

// Credentials sign the calls. Only temporary ones have a SessionToken.
type Credentials struct{ AccessKeyID, SecretAccessKey, SessionToken string }

const (
	renewBefore = time.Minute      // so that no credentials expire during a call
	reloadAfter = 10 * time.Second // the least time between two loads of the chain
)

// chain is the default credential chain of the SDK. The SDK renews credentials that have
// an expiry time, but reads files only once. So the chain is loaded again after a failure.
type chain struct {
	region string
	client *http.Client // nil means those of the SDK

	mu       sync.Mutex
	source   aws.CredentialsProvider // nil before the first call
	loadedAt time.Time
	stale    bool
}

func (c *chain) retrieve(ctx context.Context) (Credentials, error) {
	// A service may change the variables while it runs.
	keys := Credentials{os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY"), os.Getenv("AWS_SESSION_TOKEN")}
	if keys.AccessKeyID != "" && keys.SecretAccessKey != "" {
		return keys, nil
	}
	source, err := c.load(ctx)
	if err != nil {
		return Credentials{}, fmt.Errorf("ec2provisioning: cannot load the AWS configuration: %w", err)
	}
	found, err := source.Retrieve(ctx)
	if err != nil {
		c.invalidate()
		return Credentials{}, fmt.Errorf("ec2provisioning: found no credentials in variables, profile or role: %w", err)
	}
	return Credentials{found.AccessKeyID, found.SecretAccessKey, found.SessionToken}, nil
}

func (c *chain) load(ctx context.Context) (aws.CredentialsProvider, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.source != nil && (!c.stale || time.Since(c.loadedAt) < reloadAfter) {
		return c.source, nil
	}
	options := []func(*awsconfig.LoadOptions) error{
		awsconfig.WithRegion(c.region),
		awsconfig.WithCredentialsCacheOptions(func(o *aws.CredentialsCacheOptions) { o.ExpiryWindow = max(o.ExpiryWindow, renewBefore) }),
	}
	if c.client != nil { // WithHTTPClient does not reach the role of a container
		options = append(options, awsconfig.WithHTTPClient(c.client),
			awsconfig.WithEndpointCredentialOptions(func(o *endpointcreds.Options) { o.HTTPClient = c.client }))
	}
	config, err := awsconfig.LoadDefaultConfig(ctx, options...)
	if err != nil {
		return nil, err
	}
	c.source, c.loadedAt, c.stale = config.Credentials, time.Now(), false
	return c.source, nil
}

func (c *chain) invalidate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stale = true
}
