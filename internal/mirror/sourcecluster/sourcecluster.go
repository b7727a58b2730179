// Package sourcecluster reads the topics, settings, groups and rules of a mirror's source, for the brokers
// and for `kctl mirror verify`. It decides nothing about the copy.
//
// It is the one place that knows what an answer proves. A source silently leaves out of its lists
// what the user may not describe, and refuses only a request that names the thing. So a
// [mirror.Fact] is absent only on these grounds:
//
//	a topic     the source was asked for it by name, and says that it has none
//	a setting   the source has given the settings of its topic or group without it
//	a rule      the source has listed all ACLs or quotas, which it does whole or not at all
//	an offset   the group was read between two answers of its coordinator that show the topic
package sourcecluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
)

// APIVersions has the highest version of each request that a source has. Some sources close the
// connection on one that they lack.
type APIVersions map[kmsg.Key]int16

// Supports reports whether the source has a request.
func (o APIVersions) Supports(key kmsg.Key) bool {
	_, ok := o[key]
	return ok
}

// ReadAPIVersions asks the source which requests it has.
func ReadAPIVersions(ctx context.Context, source *kgo.Client) (APIVersions, error) {
	resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, source)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to fetch the source's API versions: %w", err)
	}
	versions := APIVersions{}
	for _, k := range resp.ApiKeys {
		versions[kmsg.Key(k.ApiKey)] = k.MaxVersion
	}
	return versions, nil
}

// requestIfSupported sends a request, or returns kerr.UnsupportedVersion if the source lacks it.
func requestIfSupported[Response kmsg.Response](ctx context.Context, source *kgo.Client, req kmsg.Request,
) (resp Response, _ error) {
	if versions, err := ReadAPIVersions(ctx, source); !versions.Supports(kmsg.Key(req.Key())) {
		return resp, cmp.Or[error](err, kerr.UnsupportedVersion)
	}
	raw, err := source.Request(ctx, req)
	resp, _ = raw.(Response) // there is none after an error
	return resp, err
}

// factOf returns a list or a map as a fact, unless its response has an error code.
func factOf[T any](value T, code int16) mirror.Fact[T] {
	if err := kerr.ErrorForCode(code); err != nil {
		return mirror.Unknown[T](err)
	}
	return mirror.Present(value)
}

// firstShardError returns the first broker's error if err comes from a request that went to several
// brokers, and else err.
func firstShardError(err error) error {
	if shards, ok := errors.AsType[*kadm.ShardErrors](err); ok && len(shards.Errs) > 0 {
		return shards.Errs[0].Err
	}
	return err
}
