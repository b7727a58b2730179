package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/security/awskeys"
)

// credentialChain hands the store's credentials to minio-go. Only with karst.store.credentials=role
// does it ask a service for them.
type credentialChain struct {
	keys *awskeys.ProviderChain
	role bool
	warn func(string)
}

func newCredentialChain(o Options, region string, transport func() http.RoundTripper) credentialChain {
	s := o.Store
	return credentialChain{role: s.Role, warn: o.Warn, keys: awskeys.New(awskeys.Options{
		AccessKey: s.AccessKey, SecretKey: s.SecretKey, Role: s.Role, Region: region, Transport: transport,
	})}
}

// IsExpired makes minio-go ask for each request, since awskeys.ProviderChain does the caching.
func (credentialChain) IsExpired() bool { return true }

func (c credentialChain) Retrieve() (credentials.Value, error) { return c.RetrieveWithCredContext(nil) }

func (c credentialChain) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	// A refresh of the credentials must not be cancelled with the request that triggered it.
	v, err := c.keys.Get(awskeys.WithWarningHandler(context.Background(), c.warn))
	switch _, missing := errors.AsType[*awskeys.MissingError](err); {
	case !missing:
		return v, err
	case c.role:
		return v, fmt.Errorf("%w: %w", objstore.ErrRejected, err)
	}
	return v, fmt.Errorf("%w: %w; set karst.store.access.key and karst.store.secret.key, "+
		"or karst.store.credentials=role", objstore.ErrRejected, err)
}
