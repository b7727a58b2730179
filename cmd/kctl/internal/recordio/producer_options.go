package recordio

import (
	"cmp"
	"context"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/ratelimit"
)

// ProducerOptions reads acks, idempotence and codec from flags or client properties.
func ProducerOptions(c *cli.Context, p *admin.Properties) ([]kgo.Opt, error) {
	opts := []kgo.Opt{kgo.MaxBufferedRecords(100_000), kgo.MaxBufferedBytes(64 << 20)}
	if !c.IsSet("transaction") { // safe because nothing is sent after a cancellation
		opts = append(opts, kgo.AllowIdempotentProduceCancellation())
	}
	idempotent := strings.EqualFold(cmp.Or(p.Values["enable.idempotence"], "true"), "true")
	if c.IsSet("idempotent") {
		idempotent = c.Bool("idempotent")
	}
	switch acks := cmp.Or(c.String("acks"), p.Values["acks"], "all"); acks {
	case "all", "-1":
	case "1", "0":
		if c.IsSet("idempotent") && idempotent {
			return nil, exit.Usagef("--idempotent requires --acks all")
		}
		idempotent = false
		if acks == "1" {
			opts = append(opts, kgo.RequiredAcks(kgo.LeaderAck()))
		} else {
			opts = append(opts, kgo.RequiredAcks(kgo.NoAck()))
		}
	default:
		return nil, exit.Usagef("--acks %s: expected all, 1 or 0", acks)
	}
	if !idempotent {
		opts = append(opts, kgo.DisableIdempotentWrite())
	}
	codec, err := CompressionCodec(cmp.Or(c.String("compression"), p.Values["compression.type"], "none"))
	return append(opts, kgo.ProducerBatchCompression(codec)), err
}

func CompressionCodec(name string) (kgo.CompressionCodec, error) {
	switch name {
	case "none":
		return kgo.NoCompression(), nil
	case "gzip":
		return kgo.GzipCompression(), nil
	case "snappy":
		return kgo.SnappyCompression(), nil
	case "lz4":
		return kgo.Lz4Compression(), nil
	case "zstd":
		return kgo.ZstdCompression(), nil
	}
	return kgo.NoCompression(), exit.Usagef("-z %s: expected none, gzip, snappy, lz4 or zstd", name)
}

// maxBatchBytes is the largest batch, because the client sends no request above 100 MiB.
const maxBatchBytes = 64 << 20

// TopicMaxBatchBytes returns the topic's max.message.bytes, capped at maxBatchBytes. If that
// setting cannot be read, it returns the default value in otherwise.
func TopicMaxBatchBytes(ctx context.Context, l *admin.Client, topic string, otherwise int32) int32 {
	rows, err := l.BestEffort().ConfigRows(ctx, ops.ConfigResource{Kind: kmsg.ConfigResourceTypeTopic, Name: topic},
		[]string{"max.message.bytes"})
	if err != nil || len(rows) != 1 || rows[0].Value == nil {
		return otherwise
	}
	n, err := strconv.ParseInt(strings.TrimSpace(*rows[0].Value), 10, 32)
	if err != nil || n < 1 {
		return otherwise
	}
	return int32(min(n, maxBatchBytes))
}

// RateLimiter limits a producer's average rate, in records or bytes per second.
type RateLimiter struct {
	limiter ratelimit.Limiter
	inBytes bool
}

// NewRateLimiter returns a limiter that starts measuring at the first record. A zero rate means no
// limit.
func NewRateLimiter(limit ops.Rate) *RateLimiter {
	p := &RateLimiter{limiter: ratelimit.Limiter{Burst: ratelimit.UnlimitedBurst}, inBytes: limit.BytesPerSecond > 0}
	p.limiter.SetRate(cmp.Or(limit.BytesPerSecond, limit.RecordsPerSecond, ratelimit.Unlimited))
	return p
}

// Wait returns when a record of the given size is due, or ctx ends.
func (p *RateLimiter) Wait(ctx context.Context, bytes int64) error {
	if p.inBytes {
		return p.limiter.Wait(ctx, bytes)
	}
	return p.limiter.Wait(ctx, 1)
}
