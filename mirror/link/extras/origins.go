package extras

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol/private"
)

// ReadOrigins asks a mirror's source what it has copied from this cluster. A source that cannot or
// may not tell gives origins that are not Known, and no error. An error means that another attempt
// may give an answer. isKarst reports whether the source is a Karst cluster, of any release that
// has mirrors. Karst offers the request only to a client whose software name is kctl.
func (s *Service) ReadOrigins(ctx context.Context, source *kgo.Client) (_ mirror.Origins, isKarst bool, err error) {
	offered, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, source)
	if err != nil {
		return mirror.Origins{}, false, fmt.Errorf("ask the source which requests it offers: %w", err)
	}
	offers := func(key int16) bool {
		return slices.ContainsFunc(offered.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == key })
	}
	if !offers(private.MirrorOriginsKey) {
		return mirror.Origins{}, offers(private.DescribeMirrorsKey), nil
	}
	q := private.OriginsRequest{ClusterID: s.o.Image().ClusterID().String()}
	answer, err := private.MirrorOrigins.Call(ctx, source, q)
	if errors.As(err, new(*private.DeniedError)) {
		return mirror.Origins{}, true, nil
	}
	if err = errors.Join(err, answer.Err()); err != nil {
		return mirror.Origins{}, true, fmt.Errorf("ask the source what it has copied from this cluster: %w", err)
	}
	return mirror.OriginsFrom(answer), true, nil
}
