// Package sourcecluster reads the topics, settings, groups, ACLs and quotas of a mirror's source,
// for the brokers and for `kctl mirror verify`. It makes no decisions about mirroring.
//
// It is the only package that knows what can be concluded from the source's responses. A source
// silently omits from its lists whatever the user may not describe, and returns an error only if
// the item is requested by name. A [mirror.Fact] is therefore absent only in these cases:
//
//   - A topic was requested by name, and the source reports that it does not exist.
//   - A setting is not among the settings that the source has returned for its topic or group.
//   - An ACL or a quota is not in the source's list, which the source returns either completely or
//     not at all.
//   - An offset is missing from a group that was read between two responses from its coordinator
//     that both show the topic.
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

// APIVersions has the highest version of each request that a source supports. Some sources close
// the connection when they receive an unsupported request.
type APIVersions map[kmsg.Key]int16

// Supports reports whether the source supports a request.
func (o APIVersions) Supports(key kmsg.Key) bool {
	_, ok := o[key]
	return ok
}

// ReadAPIVersions asks the source which requests it supports.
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

// requestIfSupported sends a request, or returns kerr.UnsupportedVersion if the source does not
// support it.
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
