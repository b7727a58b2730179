package objstore

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"
)

// AccessCheckDir is the folder for the test objects that Client.CheckAccess writes. Nothing else
// reads them.
const AccessCheckDir = "checks/"

// AccessCheckResult is the outcome of one kind of request in Client.CheckAccess, the test of an
// object store.
type AccessCheckResult struct {
	Op      Op
	Took    time.Duration
	Err     error
	Skipped bool // the step was not tried, because an earlier step failed
}

// stepTimeout is the timeout of each step of a check. It is short so that the whole check ends
// before kctl's request times out.
const stepTimeout = 4 * time.Second

// CheckAccess tests the store by trying each kind of request once. It does not queue behind the
// client's other requests. It writes and deletes one object with the given name, so repeated checks
// leave at most that one object in a store that denies deletions.
func (c *Client) CheckAccess(ctx context.Context, name string) (steps []AccessCheckResult) {
	o := c.o
	o.Attempts, o.Timeout = 1, min(o.Timeout, stepTimeout)
	s, name, content := New(c.backend, o), AccessCheckDir+name+".check", []byte(rand.Text())
	object, reachable := Object{Name: name, Size: int64(len(content)), Encrypted: s.encrypts(name)}, true
	run := func(op Op, possible bool, request func() error) bool {
		step, began := AccessCheckResult{Op: op, Skipped: !possible || !reachable}, time.Now()
		if !step.Skipped {
			step.Err, step.Took = request(), time.Since(began)
			reachable = step.Err == nil || errors.Is(step.Err, ErrDenied) || errors.Is(step.Err, errWrongResponse)
		}
		steps = append(steps, step)
		return !step.Skipped && step.Err == nil
	}
	written := run(OpPut, true, func() error { return s.Put(ctx, name, BytesBody(content)) })
	run(OpGet, written, func() error {
		part := make([]byte, len(content)-2)
		err := s.GetRange(ctx, name, 1, part)
		return expect(err, bytes.Equal(part, content[1:len(content)-1]), "a range read returned different bytes than "+
			"were written")
	})
	isListed := func() (listed bool, err error) {
		err = s.List(ctx, AccessCheckDir, func(o Object) error {
			listed = listed || o == object
			return nil
		})
		return listed, err
	}
	listed := run(OpList, true, func() error {
		listed, err := isListed()
		return expect(err, listed || !written, "an object that was just written is missing from the listing")
	})
	run(OpDelete, true, func() error {
		if err := s.DeleteListed(ctx, object); err != nil || !listed {
			return err
		}
		listed, err := isListed()
		return expect(err, !listed, "a deleted object is still listed")
	})
	return steps
}

var errWrongResponse = errors.New("the object store returned an incorrect response")

func expect(err error, ok bool, otherwise string) error {
	if err != nil || ok {
		return err
	}
	return fmt.Errorf("%w: %s", errWrongResponse, otherwise)
}
