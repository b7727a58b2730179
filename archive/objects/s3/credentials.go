package s3

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/config"
)

// credentialChain finds S3 credentials. It tries the broker's settings, the AWS_* environment
// variables and the shared AWS credentials file. Only with karst.store.credentials=role does it
// also ask a service for a role's credentials. Unlike minio-go's own chain, it says why it found
// none, and never falls back to anonymous access.
//
// Credentials that expire are renewed in the last fifth of their life. If that fails, they stay in
// use until they expire, and the renewal is tried again after a pause: every request waits for it.
// minio-go calls the methods of a credentials.Provider under its own lock.
type credentialChain struct {
	store     config.Store
	region    string
	transport func() http.RoundTripper
	found     credentials.Provider // nil: the last search has failed
	last      credentials.Value    // the result of the last search that succeeded
	retryAt   time.Time            // until when last is used after a failed search
}

func newCredentialChain(s config.Store, region string, transport func() http.RoundTripper) *credentialChain {
	return &credentialChain{store: s, region: region, transport: transport}
}

// roleTimeout is the timeout for fetching a role's credentials. That fetch does not end with the
// context of the store request that caused it.
const roleTimeout = 5 * time.Second

// renewalPause is the time between two attempts to renew credentials that are still valid.
const renewalPause = 30 * time.Second

func (l *credentialChain) IsExpired() bool {
	if l.found == nil {
		return !time.Now().Before(l.retryAt)
	}
	return l.found.IsExpired()
}

func (l *credentialChain) Retrieve() (credentials.Value, error) {
	return l.RetrieveWithCredContext(nil)
}

func (l *credentialChain) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	v, err := l.search()
	if err == nil {
		l.last = v
		return v, nil
	}
	left := time.Until(l.last.Expiration)
	if left <= 0 {
		return v, err
	}
	l.retryAt = time.Now().Add(min(left, renewalPause))
	return l.last, nil
}

func (l *credentialChain) search() (credentials.Value, error) {
	l.found, l.retryAt = nil, time.Time{}
	cc := &credentials.CredContext{Client: &http.Client{Transport: l, Timeout: roleTimeout}}
	for _, p := range []credentials.Provider{
		&credentials.Static{Value: credentials.Value{
			AccessKeyID: l.store.AccessKey, SecretAccessKey: l.store.SecretKey, SignerType: credentials.SignatureV4,
		}},
		&credentials.EnvAWS{},
		&credentials.FileAWSCredentials{},
	} {
		v, err := p.RetrieveWithCredContext(cc)
		if err == nil && v.AccessKeyID != "" && v.SecretAccessKey != "" {
			l.found = p
			return v, nil
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !l.store.Role {
			// Leave out the parser's error, which may quote a line with a secret.
			return v, noCredentials("the shared AWS file cannot be read, or has no keys for the profile")
		}
	}
	return l.assumeRole(cc)
}

func (l *credentialChain) assumeRole(cc *credentials.CredContext) (credentials.Value, error) {
	ofInstance := os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") == "" &&
		os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") == "" && os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI") == ""
	switch {
	case !l.store.Role:
		return credentials.Value{}, noCredentials("there are none in the settings, AWS_* variables or the shared AWS file")
	case ofInstance && strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		// minio-go does not honour this variable itself.
		return credentials.Value{}, fmt.Errorf("%w: no credentials: there is no web identity or container role, "+
			"and AWS_EC2_METADATA_DISABLED forbids asking for the instance's role", objects.ErrRefused)
	}
	role := &credentials.IAM{Region: l.region}
	v, err := role.RetrieveWithCredContext(cc)
	if err == nil && (v.AccessKeyID == "" || v.SecretAccessKey == "") {
		err = errors.New("the answer has no keys")
	}
	if err != nil {
		// Not wrapped, so that the error is not mistaken for an answer of the object store.
		return v, fmt.Errorf("get the credentials of the role: %s", err)
	}
	l.found = role
	return v, nil
}

func noCredentials(reason string) error {
	return fmt.Errorf("%w: no credentials: %s; set karst.store.access.key and karst.store.secret.key, "+
		"or karst.store.credentials=role", objects.ErrRefused, reason)
}

// RoundTrip refuses all requests to credential services unless karst.store.credentials is "role".
// Without this guard, a profile in the shared AWS file could also cause such a request.
func (l *credentialChain) RoundTrip(r *http.Request) (*http.Response, error) {
	if !l.store.Role {
		return nil, errors.New("karst.store.credentials is static")
	}
	return l.transport().RoundTrip(r)
}
