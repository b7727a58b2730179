// Package s3 is the objstore.Backend of an S3-compatible bucket, over minio-go.
//
// It uses the four requests that every such server has: PUT with Content-MD5 and an unsigned
// payload, GET with a range, a listing and a batch deletion. It needs no conditional or multipart
// upload.
package s3

import (
	"cmp"
	"context"
	"crypto/md5"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/config"
)

// Options configures a Bucket. Settings that are empty in Store are taken from the AWS_*
// environment variables.
type Options struct {
	Store     config.ObjectStore
	Location  config.StoreLocation
	CA        []byte            // PEM certificates to trust in addition to the system's
	Transport http.RoundTripper // nil: the network
	Warn      func(string)      // see objstore.Options
}

// Bucket is the objstore.Backend for one prefix in an S3 bucket.
type Bucket struct {
	name, prefix string // prefix is empty or ends in a slash
	endpoint     *url.URL
	region       string
	sse          encrypt.ServerSide
	credentials  *credentials.Credentials
	transport    func() http.RoundTripper // creates the HTTP transport at its first use
	network      *http.Transport          // nil if Options.Transport is set
}

// New returns the Bucket that the options describe. It makes no request.
func New(o Options) (*Bucket, error) {
	endpoint := cmp.Or(o.Store.Endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"),
		"https://s3.amazonaws.com")
	u, err := url.Parse(endpoint)
	if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" || strings.Trim(u.Path, "/") != "" {
		return nil, errors.New("AWS_ENDPOINT_URL must be https://HOST[:PORT] or http://HOST[:PORT]")
	}
	b := &Bucket{name: o.Location.Bucket, prefix: strings.TrimPrefix(o.Location.Path+"/", "/"), endpoint: u}
	b.region = cmp.Or(o.Store.Region, s3utils.GetRegionFromURL(*u), os.Getenv("AWS_REGION"),
		os.Getenv("AWS_DEFAULT_REGION"), "us-east-1")
	if key, kms := strings.CutPrefix(o.Store.SSE, "aws:kms"); kms {
		// fails only if given a KMS encryption context
		b.sse, _ = encrypt.NewSSEKMS(strings.TrimPrefix(key, ":"), nil)
	} else if o.Store.SSE != "" {
		b.sse = encrypt.NewSSE()
	}
	if o.CA != nil && !x509.NewCertPool().AppendCertsFromPEM(o.CA) {
		return nil, errors.New("karst.store.ca: the file contains no PEM certificate")
	}
	b.transport = func() http.RoundTripper { return o.Transport }
	if o.Transport == nil {
		b.setUpTransport(o.CA)
	}
	b.credentials = credentials.New(newCredentialChain(o, b.region, b.transport))
	return b, nil
}

// setUpTransport prepares the HTTP transport. The system's certificate authorities are slow to
// load, so they are loaded only at the first request.
func (b *Bucket) setUpTransport(ca []byte) {
	b.network = &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         (&net.Dialer{Timeout: 10 * time.Second}).DialContext,
		TLSClientConfig:     &tls.Config{MinVersion: tls.VersionTLS12},
		TLSHandshakeTimeout: 10 * time.Second,
		MaxIdleConnsPerHost: 64,
		IdleConnTimeout:     15 * time.Second, // S3 closes after about 20 s
		DisableCompression:  true,
		WriteBufferSize:     64 << 10,
	}
	b.transport = sync.OnceValue(func() http.RoundTripper {
		if ca != nil {
			roots, _ := x509.SystemCertPool() // if the system has no pool, only ca is trusted
			roots = cmp.Or(roots, x509.NewCertPool())
			roots.AppendCertsFromPEM(ca)
			b.network.TLSClientConfig.RootCAs = roots
		}
		return b.network
	})
}

// CloseIdleConnections ends the goroutines of the connections that are not in use.
func (b *Bucket) CloseIdleConnections() {
	if b.network != nil {
		b.network.CloseIdleConnections()
	}
}

// newClient returns a minio-go client for one request. Such a client is cheap, because the
// transport and the credentials are shared. minio-go's call for one page of a listing takes no
// context, so ctx is passed through the client's transport.
func (b *Bucket) newClient(ctx context.Context) (*minio.Core, error) {
	c, err := minio.NewCore(b.endpoint.Host, &minio.Options{
		Creds: b.credentials, Secure: b.endpoint.Scheme == "https", Region: b.region, MaxRetries: 1,
		Transport: checkedTransport{ctx, b.transport()},
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", objstore.ErrRejected, err)
	}
	// private endpoints and firewalls know only the host names without "dualstack"
	c.SetS3EnableDualstack(false)
	return c, nil
}

// Put implements objstore.Backend.
func (b *Bucket) Put(ctx context.Context, name string, body objstore.Body) error {
	c, err := b.newClient(ctx)
	if err != nil {
		return err
	}
	sum := md5.New()
	if _, err := io.CopyBuffer(sum, body.Open(), make([]byte, min(body.Size+1, 256<<10))); err != nil {
		return err
	}
	_, err = c.PutObject(ctx, b.name, b.prefix+name, body.Open(), body.Size,
		base64.StdEncoding.EncodeToString(sum.Sum(nil)), "",
		minio.PutObjectOptions{DisableContentSha256: true, ServerSideEncryption: b.sse})
	return b.translateError(err)
}

// Open implements objstore.Backend.
func (b *Bucket) Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, int64, error) {
	c, err := b.newClient(ctx)
	if err != nil {
		return nil, 0, err
	}
	var o minio.GetObjectOptions
	if length >= 0 {
		o.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, offset+length-1))
	} else if offset > 0 {
		o.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	r, info, header, err := c.GetObject(ctx, b.name, b.prefix+name, o)
	switch {
	case minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable:
		return http.NoBody, 0, nil
	case err != nil:
		return nil, 0, b.translateError(err)
	case info.ETag == "" || strings.HasPrefix(info.ContentType, "text/html"):
		err = fmt.Errorf("request to %s failed: %w", b.endpoint.Host, errNotS3)
	case offset > 0 && !strings.HasPrefix(header.Get("Content-Range"), fmt.Sprintf("bytes %d-", offset)):
		err = fmt.Errorf("%w: the server does not support range requests", objstore.ErrRejected)
	case info.Size < 0:
		err = fmt.Errorf("%w: the response has no Content-Length", objstore.ErrRejected)
	case length >= 0:
		return r, min(length, info.Size), nil
	default:
		return r, info.Size, nil
	}
	return nil, 0, errors.Join(err, r.Close())
}

// List implements objstore.Backend.
func (b *Bucket) List(ctx context.Context, dir, token string) (page []objstore.Object, next string, err error) {
	return b.list(ctx, dir, "", token)
}

// ListAfter implements objstore.ListAfterBackend.
func (b *Bucket) ListAfter(ctx context.Context, dir, after string) (page []objstore.Object, next string, err error) {
	return b.list(ctx, dir, b.prefix+after, "")
}

func (b *Bucket) list(ctx context.Context, dir, after, token string) (page []objstore.Object, next string, err error) {
	c, err := b.newClient(ctx)
	if err != nil {
		return nil, "", err
	}
	result, err := c.ListObjectsV2(b.name, b.prefix+dir, after, token, "", 1000)
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
		// The server found the bucket in the host name, and took the path for an object's name.
		return nil, "", fmt.Errorf("%w: %s treated a listing as a request for an object; karst.store.endpoint must "+
			"not contain the bucket name", objstore.ErrRejected, b.endpoint.Host)
	}
	if err != nil {
		return nil, "", b.translateError(err)
	}
	if result.Name == "" {
		// Any XML decodes without an error, and a web page must not be mistaken for an empty
		// bucket.
		return nil, "", fmt.Errorf("%s did not return a valid S3 response", b.endpoint.Host)
	}
	for _, o := range result.Contents {
		if name, ours := strings.CutPrefix(o.Key, b.prefix); ours && strings.HasPrefix(name, dir) {
			page = append(page, objstore.Object{Name: name, Size: o.Size})
		}
	}
	if result.IsTruncated {
		next = result.NextContinuationToken
	}
	return page, next, nil
}

// DeletesSingly implements objstore.PerObjectDeleter: minio-go sends Google Cloud Storage no
// batches.
func (b *Bucket) DeletesSingly() bool { return s3utils.IsGoogleEndpoint(*b.endpoint) }

// Delete implements objstore.Backend.
func (b *Bucket) Delete(ctx context.Context, names []string) error {
	c, err := b.newClient(ctx)
	if err != nil {
		return err
	}
	results, err := c.RemoveObjectsWithIter(ctx, b.name, func(yield func(minio.ObjectInfo) bool) {
		for _, name := range names {
			if !yield(minio.ObjectInfo{Key: b.prefix + name}) {
				return
			}
		}
	}, minio.RemoveObjectsOptions{})
	if err != nil {
		return b.translateError(err)
	}
	for r := range results { // Read all results, even after an error: minio-go may yield again after a break.
		if failure := b.translateError(r.Err); err == nil && !errors.Is(failure, objstore.ErrNotFound) {
			err = failure
		}
	}
	return cmp.Or(err, ctx.Err())
}

// translateError translates an error from minio-go into one of the errors of package objstore,
// where one fits. Its message names the setting that fixes the problem.
func (b *Bucket) translateError(err error) error {
	if failure, ok := errors.AsType[*url.Error](err); ok {
		if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); untrusted {
			return fmt.Errorf("%w: %w; set karst.store.ca to the server's certificate authority (CA)",
				objstore.ErrRejected, failure.Err)
		}
		return fmt.Errorf("request to %s failed: %w", b.endpoint.Host, failure.Err)
	}
	e, ok := errors.AsType[minio.ErrorResponse](err)
	if !ok {
		return err
	}
	rejected := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", objstore.ErrRejected, fmt.Sprintf(format, args...))
	}
	if e.StatusCode == http.StatusForbidden || e.Code == "ExpiredToken" {
		b.credentials.Expire() // the credentials file may have newer credentials by now
	}
	detail := e.Code + ": " + strings.Join(strings.Fields(e.Message), " ")
	switch {
	case e.StatusCode == http.StatusNotFound && e.XMLName.Local == "":
		// A proxy whose backend is down responds with 404 for every object, which must not count as
		// a missing object.
		return fmt.Errorf("%s returned 404, but not as a valid S3 response", b.endpoint.Host)
	case e.Code == minio.NoSuchKey:
		return objstore.ErrNotFound
	case strings.HasPrefix(e.Code, "SlowDown") || e.StatusCode == http.StatusTooManyRequests,
		e.StatusCode == http.StatusServiceUnavailable && e.XMLName.Local != "": // not a proxy whose backend is down
		return fmt.Errorf("%w (%s)", objstore.ErrThrottled, detail)
	case e.Code == "InvalidObjectState":
		return objstore.ErrColdStorage
	case e.Code == minio.NoSuchBucket:
		return rejected("%s has no bucket %s; create it first", b.endpoint.Host, b.name)
	case e.Code == "InvalidAccessKeyId" || e.Code == "SignatureDoesNotMatch":
		return rejected("the access key or secret key is incorrect (%s)", e.Code)
	case e.Code == "RequestTimeTooSkewed":
		return rejected("this machine's clock differs too much from the object store's clock (%s)", e.Code)
	case e.Region != "" && e.Region != b.region && e.StatusCode < http.StatusInternalServerError:
		return rejected("the bucket is not in region %s; set karst.store.region=%s", b.region, e.Region)
	case e.Code == minio.AccessDenied || e.StatusCode == http.StatusForbidden:
		return fmt.Errorf("%w (%s)", objstore.ErrDenied, detail)
	}
	return errors.New(detail)
}
