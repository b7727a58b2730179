package sqlsink

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
)

// store is the table with the offsets: for each group, topic and partition the offset of the next record, and the
// generation of the group in which it was written last.
type store struct {
	table        string
	group        string
	placeholders Placeholders
}

// errFenced means that another process now owns the partition.
var errFenced = errors.New("the partition belongs to another member of the group")

// statement substitutes the table name and the database's placeholders.
func (s store) statement(text string) string {
	text = strings.ReplaceAll(text, "TABLE_", s.table)
	if s.placeholders != Dollar {
		return text
	}
	var b strings.Builder
	n := 0
	for _, r := range text {
		if r == '?' {
			n++
			fmt.Fprintf(&b, "$%d", n)
			continue
		}
		b.WriteRune(r)
	}
	return b.String()
}

func (s store) create(ctx context.Context, db *sql.DB) error {
	_, err := db.ExecContext(ctx, s.statement(`CREATE TABLE IF NOT EXISTS TABLE_ (
	sink VARCHAR(190) NOT NULL, topic VARCHAR(190) NOT NULL, part INTEGER NOT NULL,
	next_offset BIGINT NOT NULL, generation BIGINT NOT NULL,
	PRIMARY KEY (sink, topic, part))`))
	return err
}

// claimPartition takes ownership of a partition: it writes this member's group generation, which
// fences older owners. It returns the stored offset, or -1 if there is none.
func (s store) claimPartition(ctx context.Context, tx *sql.Tx, at topicPartition, generation int32) (int64, error) {
	res, err := tx.ExecContext(ctx, s.statement(`UPDATE TABLE_ SET generation = ? WHERE sink = ? AND topic = ? AND part = ? AND generation <= ?`),
		generation, s.group, at.topic, at.partition, generation)
	if err != nil {
		return 0, err
	}
	var next, stored int64
	err = tx.QueryRowContext(ctx, s.statement(`SELECT next_offset, generation FROM TABLE_ WHERE sink = ? AND topic = ? AND part = ?`),
		s.group, at.topic, at.partition).Scan(&next, &stored)
	if errors.Is(err, sql.ErrNoRows) {
		_, err = tx.ExecContext(ctx, s.statement(`INSERT INTO TABLE_ (sink, topic, part, next_offset, generation) VALUES (?, ?, ?, -1, ?)`),
			s.group, at.topic, at.partition, generation)
		return -1, err
	}
	if err != nil {
		return 0, err
	}
	// MySQL counts changed rows, not matched ones, so a row that already has this generation counts as 0.
	if n, err := res.RowsAffected(); err == nil && n == 0 && stored > int64(generation) {
		return 0, fmt.Errorf("%w: this member has group generation %d, but table %s has the newer generation %d; "+
			"if the group was deleted and re-created, set the generation column of the group's rows to 0",
			errFenced, generation, s.table, stored)
	}
	return next, nil
}

// offsetUpdate is an update of a stored offset.
type offsetUpdate struct {
	from, to   int64
	generation int32
}

// advance updates the offset if it still has the value that this process stored and no newer owner exists. Otherwise it
// returns errFenced.
func (s store) advance(ctx context.Context, tx *sql.Tx, at topicPartition, m offsetUpdate) error {
	res, err := tx.ExecContext(ctx, s.statement(`UPDATE TABLE_ SET next_offset = ?, generation = ?
	WHERE sink = ? AND topic = ? AND part = ? AND next_offset = ? AND generation <= ?`),
		m.to, m.generation, s.group, at.topic, at.partition, m.from, m.generation)
	if err != nil {
		return err
	}
	n, err := res.RowsAffected()
	if err != nil {
		return err
	}
	if n != 1 {
		return errFenced
	}
	return nil
}
