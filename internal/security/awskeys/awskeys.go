// Package awskeys finds and refreshes AWS credentials, for the object store and for IAM
// authentication with Amazon MSK. See ProviderChain for the sources that it tries.
package awskeys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/karstlog/karst/internal/util/tasks"
)

const (
	// requestTimeout is the timeout of one request for a role's credentials.
	requestTimeout = 5 * time.Second
	// refreshRetryInterval is the time between two attempts to refresh credentials that are still
	// valid.
	refreshRetryInterval = 30 * time.Second
)

// Options configures the sources that a ProviderChain tries.
type Options struct {
	AccessKey, SecretKey string
	Profile              string // if set, only this profile of the shared AWS files counts
	Role                 bool   // credential services may be called for a role's credentials
	Region               string // of the service that exchanges a web identity
	Transport            func() http.RoundTripper
}

// MissingError means that no credentials are configured, so a retry cannot succeed.
type MissingError struct{ Reason string }

func (e *MissingError) Error() string { return "no credentials: " + e.Reason }

// ProviderChain tries the given keys, the AWS_* environment variables, the shared AWS files, and
// then the role of the pod, container or instance. Unlike minio-go's own chain, it reports why it
// found no credentials, and never falls back to anonymous access. It is safe for concurrent use.
//
// Temporary credentials are refreshed in the last fifth of their lifetime. If that fails, they stay
// in use until they expire. The refresh is retried only after a delay, because every caller waits
// for it.
type ProviderChain struct {
	o Options

	lock    tasks.Semaphore      // guards the fields below
	found   credentials.Provider // nil: the last search has failed
	last    credentials.Value    // the result of the last search that succeeded
	retryAt time.Time            // until when last is used after a failed search
	warned  string               // the last profile failure that was reported
}

// New returns a ProviderChain. It does no I/O.
func New(o Options) *ProviderChain { return &ProviderChain{o: o, lock: make(tasks.Semaphore, 1)} }

// Get returns the current credentials.
func (c *ProviderChain) Get(ctx context.Context) (credentials.Value, error) {
	if err := c.lock.Acquire(ctx); err != nil {
		return credentials.Value{}, roleError(err)
	}
	defer c.lock.Release()
	if c.found != nil && !c.found.IsExpired() || time.Now().Before(c.retryAt) {
		return c.last, nil
	}
	v, err := c.search(ctx)
	if err == nil {
		c.last = v
		return v, nil
	}
	left := time.Until(c.last.Expiration)
	if left <= 0 {
		return v, err
	}
	c.retryAt = time.Now().Add(min(left, refreshRetryInterval))
	return c.last, nil
}

func (c *ProviderChain) search(ctx context.Context) (credentials.Value, error) {
	c.found = nil
	cc := &credentials.CredContext{Context: ctx, Client: &http.Client{Transport: roleOnlyTransport(c.o), Timeout: requestTimeout}}
	providers := []credentials.Provider{
		&credentials.Static{
			AccessKeyID: c.o.AccessKey, SecretAccessKey: c.o.SecretKey, SignerType: credentials.SignatureV4,
		},
		&credentials.EnvAWS{},
		&credentials.FileAWSCredentials{},
	}
	if c.o.Profile != "" {
		providers = []credentials.Provider{&credentials.FileAWSCredentials{Profile: c.o.Profile}}
	}
	for _, p := range providers {
		// err is left out of all messages, because it may quote a line with a secret.
		switch v, err := p.RetrieveWithCredContext(cc); {
		case err == nil && v.AccessKeyID != "" && v.SecretAccessKey != "":
			c.found, c.warned = p, ""
			return v, nil
		case c.o.Profile != "":
			return v, &MissingError{fmt.Sprintf("AWS profile %q: %s",
				c.o.Profile, cmp.Or(profileFailure(c.o.Profile), "the profile has no access keys"))}
		case err != nil && !errors.Is(err, fs.ErrNotExist) && !c.o.Role:
			return v, &MissingError{"the shared AWS credentials file cannot be read, or has no keys for the profile"}
		}
	}
	if c.o.Role {
		c.warnOfProfile(ctx)
	}
	return c.roleCredentials(cc)
}

func (c *ProviderChain) roleCredentials(cc *credentials.CredContext) (credentials.Value, error) {
	ofInstance := os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") == "" &&
		os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") == "" && os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI") == ""
	switch {
	case !c.o.Role:
		return credentials.Value{}, &MissingError{"none found in the settings, the AWS_* environment variables or " +
			"the shared AWS credentials file"}
	case ofInstance && strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		// minio-go does not honour this variable itself.
		return credentials.Value{}, &MissingError{"no web identity or container role is available, and " +
			"AWS_EC2_METADATA_DISABLED prevents using the instance role"}
	}
	role := &credentials.IAM{Region: c.o.Region}
	v, err := role.RetrieveWithCredContext(cc)
	if err == nil && (v.AccessKeyID == "" || v.SecretAccessKey == "") {
		err = errors.New("the response contains no access keys")
	}
	if err != nil {
		return v, roleError(err)
	}
	c.found = role
	return v, nil
}

// roleError does not wrap err, so that it is not mistaken for a failure of the server that the
// credentials are for.
func roleError(err error) error {
	return fmt.Errorf("cannot get credentials for the IAM role: %s", err)
}

// roleOnlyTransport rejects all requests to credential services unless Options.Role is set. Without
// it, a profile in the shared AWS file could also cause such a request.
type roleOnlyTransport Options

func (g roleOnlyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if !g.Role {
		return nil, errors.New("only static credentials are allowed")
	}
	return g.Transport().RoundTrip(r)
}
