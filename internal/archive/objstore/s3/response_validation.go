package s3

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"io"
	"net/http"
	"strings"
)

// Status 200 does not guarantee that a request was executed. S3 may send the status before the
// request fails, and then puts the error into the body. A proxy or a login page responds with 200
// to anything. A false success is dangerous: after an upload the broker deletes its own copy, and
// after a wrong download it considers the object corrupt. So a success counts only if it looks like
// an S3 server's response to that request.
//
// The check is in the transport because minio-go does not expose the body of a successful response.

var errNotS3 = errors.New("the server reported success, but its response is not a valid S3 response")

// maxResponseBytes is far larger than the response to a deletion of objstore.MaxDeleteBatchSize
// names.
const maxResponseBytes = 8 << 20

// checkedTransport sends the requests of one call with that call's context, and validates the
// responses.
type checkedTransport struct {
	ctx  context.Context
	next http.RoundTripper
}

func (t checkedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(r.WithContext(t.ctx))
	if err != nil || resp.StatusCode/100 != 2 {
		return resp, err
	}
	if r.Method == http.MethodGet { // the body may be large, and Bucket.Open and Bucket.List check it
		return resp, nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return nil, err
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	if rootElement(body) == "Error" {
		resp.StatusCode = http.StatusInternalServerError // minio-go then reads the error
	} else if !confirms(r, resp.Header, body) {
		return nil, errNotS3
	}
	return resp, nil
}

// confirms reports whether the response to an upload or a deletion is a valid S3 response.
func confirms(r *http.Request, header http.Header, body []byte) bool {
	empty := len(bytes.TrimSpace(body)) == 0
	switch r.Method {
	case http.MethodPut:
		// The ETag need not be the checksum: with encryption by the server it is not.
		etag := strings.Trim(header.Get("ETag"), `"`)
		sum, _ := hex.DecodeString(etag) // an ETag in another format is not a checksum
		return etag != "" && (empty || base64.StdEncoding.EncodeToString(sum) == r.Header.Get("Content-MD5"))
	case http.MethodPost:
		return rootElement(body) == "DeleteResult"
	}
	return empty
}

// rootElement returns the name of an XML document's first element, or "" if there is none.
func rootElement(body []byte) string {
	var root struct{ XMLName xml.Name }
	_ = xml.Unmarshal(body, &root) // the name is set even if the rest is truncated
	return root.XMLName.Local
}
