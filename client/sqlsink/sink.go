// Package sqlsink writes records from topics to an SQL database exactly once. It stores the results and the next offset in
// one database transaction, and resumes from the stored offset after any failure.
//
//	s, err := sqlsink.New(sqlsink.Options{
//		Bootstrap: []string{"localhost:9092"}, Topics: []string{"orders"}, Group: "billing", DB: db,
//		Handle: func(ctx context.Context, tx *sql.Tx, records []*sqlsink.Record) error { ... tx.ExecContext ... },
//	})
//	err = s.Run(ctx)
//
// Several processes may share a group, and no two of them can store the same record. A process
// updates an offset only if the offset is unchanged and no newer generation of the group has
// written it. Handle must write only through tx; any other side effect happens at least once.
//
// The sink creates the table karst_offsets (sink, topic, part, next_offset, generation). The
// offsets that it commits to the group only serve to show the lag. If you delete the group, its
// generations start again and the sink reports that. Then set generation to 0 in the sink's rows.
//
// Run continues after temporary errors, such as an unavailable coordinator, and ends on a permanent
// error, such as a missing permission.
package sqlsink

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/util/retriable"
)

// Record is one record.
type Record = kgo.Record

// Placeholders is the syntax that a database uses for the parameters of a statement.
type Placeholders int8

// The placeholder styles of MySQL, MariaDB and SQLite, and of PostgreSQL.
const (
	Question Placeholders = iota // ?
	Dollar                       // $1
)

// Options configures a Sink.
type Options struct {
	Bootstrap []string
	Topics    []string
	Group     string // the consumer group, and the name of the offsets in Table
	DB        *sql.DB
	// Table stores the offsets and is created if it is missing. "": karst_offsets.
	Table        string
	Placeholders Placeholders
	// Handle writes the results of records, all of one partition and in order, through tx. An error ends Run; nothing of
	// these records is then stored.
	Handle func(ctx context.Context, tx *sql.Tx, records []*Record) error
	// MaxRecords is how many records are stored in one transaction at most; 0: 500.
	MaxRecords int
	Extra      []kgo.Opt // more options of franz-go
	// Report, if set, receives the errors that do not end Run: the member was removed from the
	// group and is rejoining, the log was truncated and reading continues at its new end
	// (kgo.ErrDataLoss), or the brokers keep closing or rejecting new connections.
	Report func(error)
}

// Sink copies records to the database. It can be run only once.
type Sink struct {
	o       Options
	store   store
	opts    []kgo.Opt
	cl      *kgo.Client   // created by Run
	started chan struct{} // closed once cl and the table exist

	mu struct {
		sync.Mutex
		at map[topicPartition]progress
		// outdated is set if the last attempt to take ownership of a partition found a newer
		// generation in the database. If that happens once, the group has dropped this member
		// meanwhile. If it happens twice in a row, the group's generations have started again from
		// the beginning.
		outdated bool
	}
}

// progress is the offset up to which a partition's records are stored in the database.
type progress struct {
	next  int64 // the offset that the database has, -1: none yet
	epoch int32 // the leader epoch of the record before next, -1: not known
	// uncommitted is set until the first store if the group had no offset. Brokers delete offsets with
	// their topic, so a log that then ends below next belongs to a new topic of the same name.
	uncommitted bool
}

// claimError is a database failure while the sink takes ownership of newly assigned partitions.
// franz-go returns it from a poll.
type claimError struct{ error }

func (e claimError) Unwrap() error { return e.error }

// topicPartition is a partition of a topic.
type topicPartition struct {
	topic     string
	partition int32
}

// New creates a Sink. It opens no connection before Run.
func New(o Options) (*Sink, error) {
	switch {
	case o.DB == nil || o.Handle == nil:
		return nil, errors.New("sqlsink: DB and Handle are required")
	case o.Group == "" || len(o.Topics) == 0:
		return nil, errors.New("sqlsink: Group and Topics are required")
	}
	o.Table = cmp.Or(o.Table, "karst_offsets")
	if o.MaxRecords <= 0 {
		o.MaxRecords = 500
	}
	s := &Sink{o: o, store: store{table: o.Table, group: o.Group, placeholders: o.Placeholders}, started: make(chan struct{})}
	s.mu.at = map[topicPartition]progress{}
	s.opts = append([]kgo.Opt{
		kgo.SeedBrokers(o.Bootstrap...), kgo.ConsumerGroup(o.Group), kgo.ConsumeTopics(o.Topics...),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		// The group's offsets are committed only for lag monitoring. The sink never resumes from them.
		kgo.AutoCommitMarks(), kgo.AdjustFetchOffsetsFn(s.claim),
		// Without this option, a partition could be revoked and assigned again while its records
		// wait to be stored. The new assignment would renew the offset and the generation, so the
		// database would accept records that another member has already stored.
		kgo.BlockRebalanceOnPoll(),
	}, o.Extra...)
	if err := kgo.ValidateOpts(s.opts...); err != nil {
		return nil, fmt.Errorf("sqlsink: %w", err)
	}
	return s, nil
}

// Run reads and stores records until ctx ends, which is not an error. It fails if Handle or the
// database fails, or if the brokers return a permanent error, for example for a missing permission.
func (s *Sink) Run(ctx context.Context) error {
	err := s.store.create(ctx, s.o.DB)
	if ctx.Err() != nil {
		return nil
	} else if err != nil {
		return fmt.Errorf("sqlsink: create %s: %w", s.o.Table, err)
	}
	if s.cl, err = kgo.NewClient(s.opts...); err != nil {
		return fmt.Errorf("sqlsink: %w", err)
	}
	defer s.cl.CloseAllowingRebalance()
	close(s.started)
	for {
		fs := s.cl.PollRecords(ctx, s.o.MaxRecords)
		if ctx.Err() != nil {
			return nil
		}
		for _, e := range fs.Errors() {
			if claim, ok := errors.AsType[claimError](e.Err); ok {
				return claim.error
			}
			if !retriable.IsPollError(e.Err) && !retriable.IsMetadataError(e) {
				return fmt.Errorf("sqlsink: read %s-%d: %w", e.Topic, e.Partition, e.Err)
			}
			if s.o.Report != nil {
				s.o.Report(e.Err)
			}
		}
		var err error
		fs.EachPartition(func(p kgo.FetchTopicPartition) {
			if err == nil && len(p.Records) > 0 {
				err = s.storeRecords(ctx, topicPartition{p.Topic, p.Partition}, p.Records)
			}
		})
		if err != nil && ctx.Err() == nil {
			return err
		}
		s.cl.AllowRebalance()
	}
}

// storeRecords stores the results of records together with the next offset. It skips a partition
// that another process has taken over.
func (s *Sink) storeRecords(ctx context.Context, at topicPartition, records []*Record) error {
	_, generation := s.cl.GroupMetadata()
	s.mu.Lock()
	from, ok := s.mu.at[at]
	s.mu.Unlock()
	if !ok {
		return nil
	}
	records, err := from.withoutStored(records)
	if err != nil {
		return fmt.Errorf("sqlsink: cannot resume partition %s-%d: %w; in table %s, set next_offset to the offset "+
			"at which to resume",
			at.topic, at.partition, err, s.o.Table)
	}
	if len(records) == 0 {
		return nil
	}
	last := records[len(records)-1]
	to := last.Offset + 1
	err = inTx(ctx, s.o.DB, func(tx *sql.Tx) error {
		if err := s.store.advance(ctx, tx, at, offsetUpdate{from: from.next, to: to, generation: generation}); err != nil {
			return err
		}
		return s.o.Handle(ctx, tx, records)
	})
	if errors.Is(err, errFenced) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("sqlsink: cannot store the records of partition %s-%d up to offset %d: %w",
			at.topic, at.partition, to, err)
	}
	s.mu.Lock()
	if s.mu.at[at] == from {
		s.mu.at[at] = progress{next: to, epoch: last.LeaderEpoch}
	}
	s.mu.Unlock()
	s.cl.MarkCommitRecords(records...)
	return nil
}

// withoutStored drops the records that are already in the database. The client seeks back when the
// log was truncated, so a record below the stored offset counts as new if a later leader wrote it.
func (p progress) withoutStored(records []*Record) ([]*Record, error) {
	if records[0].Offset >= p.next || p.uncommitted {
		return records, nil
	}
	if p.epoch < 0 {
		return nil, fmt.Errorf("the log was truncated below the stored offset %d", p.next)
	}
	stored := func(r *Record) bool { return r.Offset < p.next && r.LeaderEpoch <= p.epoch }
	return slices.DeleteFunc(records, stored), nil
}

// claim takes ownership of newly assigned partitions in the database and returns the offsets to resume from. The client may
// call it before Run has stored the client.
func (s *Sink) claim(ctx context.Context, given map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	select {
	case <-s.started:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	_, generation := s.cl.GroupMetadata()
	for topic, partitions := range given {
		for partition, committed := range partitions {
			at := topicPartition{topic, partition}
			var next int64
			err := inTx(ctx, s.o.DB, func(tx *sql.Tx) (err error) {
				next, err = s.store.claimPartition(ctx, tx, at, generation)
				return err
			})
			if ctx.Err() != nil {
				return nil, ctx.Err() // a rebalance, whichever error the driver returns; the client calls claim again
			}
			if err != nil {
				return nil, s.claimFailed(fmt.Errorf("sqlsink: cannot take ownership of %s-%d in the database: %w",
					topic, partition, err))
			}
			from := progress{next: next, epoch: -1, uncommitted: committed.EpochOffset().Offset < 0}
			if committed.EpochOffset().Offset == next {
				from.epoch = committed.EpochOffset().Epoch
			}
			s.mu.Lock()
			s.mu.at[at] = from
			s.mu.Unlock()
			if next >= 0 {
				partitions[partition] = kgo.NewOffset().At(next).WithEpoch(from.epoch)
			} else {
				partitions[partition] = kgo.NewOffset().AtStart()
			}
		}
	}
	s.mu.Lock()
	s.mu.outdated = false
	s.mu.Unlock()
	return given, nil
}

// claimFailed marks an error from taking ownership of partitions as one that ends Run, unless
// rejoining the group may resolve it.
func (s *Sink) claimFailed(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if errors.Is(err, errFenced) && !s.mu.outdated {
		s.mu.outdated = true
		return err
	}
	return claimError{err}
}

// inTx runs f in a database transaction. It commits if f succeeds, and rolls back otherwise.
func inTx(ctx context.Context, db *sql.DB, f func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := f(tx); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}
