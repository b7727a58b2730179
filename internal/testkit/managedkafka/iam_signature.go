package managedkafka

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file follows AWS's documentation of MSK IAM authentication and of Signature Version 4. It
// must share no code with franz-go, whose signatures it verifies.

const region = "eu-west-1"

// signerOf returns the key that has signed an authentication payload for the proxy's host and
// region, or nil.
func signerOf(authBytes []byte, keys map[string]accessKey) *accessKey {
	var got map[string]string
	if json.Unmarshal(authBytes, &got) != nil || got["version"] != "2020_10_22" || got["host"] != host {
		return nil
	}
	id, _, _ := strings.Cut(got["x-amz-credential"], "/")
	key, known := keys[id]
	signed, err := time.Parse("20060102T150405Z", got["x-amz-date"])
	if !known || err != nil || time.Since(signed).Abs() > 15*time.Minute {
		return nil
	}
	query := map[string]string{
		"Action": "kafka-cluster:Connect", "X-Amz-Algorithm": "AWS4-HMAC-SHA256", "X-Amz-SignedHeaders": "host",
		"X-Amz-Date": got["x-amz-date"], "X-Amz-Expires": got["x-amz-expires"],
		"X-Amz-Credential": id + signed.Format("/20060102/") + region + "/kafka-cluster/aws4_request",
	}
	if key.token != "" {
		query["X-Amz-Security-Token"] = key.token
	}
	query["X-Amz-Signature"] = presign(key.secret, host, "/", fmt.Sprintf("%x", sha256.Sum256(nil)), query)
	for name, want := range query {
		if got[strings.ToLower(name)] != want {
			return nil
		}
	}
	return &key
}

// presign returns the signature of a GET request whose only signed header is the host.
func presign(secret, host, path, payloadHash string, query map[string]string) string {
	var pairs []string
	for name, value := range query {
		pairs = append(pairs, uriEncode(name)+"="+uriEncode(value))
	}
	slices.Sort(pairs)
	request := fmt.Appendf(nil, "GET\n%s\n%s\nhost:%s\n\nhost\n%s", path, strings.Join(pairs, "&"), host, payloadHash)
	_, scope, _ := strings.Cut(query["X-Amz-Credential"], "/")
	toSign := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", query["X-Amz-Date"], scope, sha256.Sum256(request))
	sum := []byte("AWS4" + secret)
	for _, part := range append(strings.Split(scope, "/"), toSign) {
		mac := hmac.New(sha256.New, sum)
		_, _ = mac.Write([]byte(part)) // a hash never fails
		sum = mac.Sum(nil)
	}
	return fmt.Sprintf("%x", sum)
}

func uriEncode(text string) string {
	const unreserved = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_.~"
	var encoded []byte
	for _, b := range []byte(text) {
		if strings.IndexByte(unreserved, b) >= 0 {
			encoded = append(encoded, b)
		} else {
			encoded = fmt.Appendf(encoded, "%%%02X", b)
		}
	}
	return string(encoded)
}
