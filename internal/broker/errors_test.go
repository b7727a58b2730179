package broker

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// errorPackages are the packages whose errors may reach a handler.
var errorPackages = []string{
	"storage", "storage/commitlog", "storage/files", "storage/producer", "protocol/batch",
	"cluster", "cluster/metadata", "cluster/controller", "cluster/quorum", "cluster/replica", "txn", "txn/coordinator",
	"internal/config", "internal/group", "internal/group/coordinator", "internal/group/streams", "internal/group/share",
	"internal/group/share/store", "internal/group/share/delivery", "internal/clusterview/telemetry",
}

func TestEveryDomainErrorHasACode(t *testing.T) {
	known := errorsInTable(t)
	for _, dir := range errorPackages {
		for _, name := range exportedErrors(t, "../../"+dir) {
			if !known[name] {
				t.Errorf("%s is not in the table of errors", name)
			}
		}
	}
}

// errorsInTable reads the rows from the source. It names the error of another package by that
// package's directory, because two of the packages are called coordinator.
func errorsInTable(t *testing.T) map[string]bool {
	t.Helper()
	f, err := parser.ParseFile(token.NewFileSet(), "errors.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	dirs := map[string]string{}
	for _, im := range f.Imports {
		dir := strings.Replace(strings.Trim(im.Path.Value, `"`), "github.com/karstlog/karst", "../..", 1)
		if im.Name != nil {
			dirs[im.Name.Name] = dir
		} else {
			dirs[filepath.Base(dir)] = dir
		}
	}
	known := map[string]bool{}
	for n := range ast.Preorder(f) {
		name := errorOfRow(n)
		if name == "" {
			continue
		}
		if pkg, rest, ok := strings.Cut(name, "."); ok {
			name = dirs[pkg] + "." + rest
		}
		if known[name] {
			t.Errorf("%s is in the table twice", name)
		}
		known[name] = true
	}
	if len(known) != len(errorTable) {
		t.Fatalf("found %d of the %d rows in errors.go", len(known), len(errorTable))
	}
	return known
}

// errorOfRow returns the error that a row of the table names, or "" for any other node.
func errorOfRow(n ast.Node) string {
	call, ok := n.(*ast.CallExpr)
	if !ok {
		return ""
	}
	if types.ExprString(call.Fun) == "rowForErrorValue" {
		return types.ExprString(call.Args[0])
	}
	if generic, ok := call.Fun.(*ast.IndexExpr); ok && types.ExprString(generic.X) == "rowForErrorType" {
		return strings.TrimPrefix(types.ExprString(generic.Index), "*")
	}
	return ""
}

// exportedErrors lists the exported error types and variables of a package, as directory.Name.
func exportedErrors(t *testing.T, dir string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, path := range files {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range f.Decls {
			for _, n := range errorNames(d) {
				names = append(names, dir+"."+n)
			}
		}
	}
	return names
}

func errorNames(d ast.Decl) []string {
	switch d := d.(type) {
	case *ast.FuncDecl:
		if d.Recv == nil || d.Name.Name != "Error" {
			return nil
		}
		recv := d.Recv.List[0].Type
		if star, ok := recv.(*ast.StarExpr); ok {
			recv = star.X
		}
		if id, ok := recv.(*ast.Ident); ok && id.IsExported() {
			return []string{id.Name}
		}
	case *ast.GenDecl:
		if d.Tok != token.VAR {
			return nil
		}
		var names []string
		for _, s := range d.Specs {
			for _, n := range s.(*ast.ValueSpec).Names {
				if strings.HasPrefix(n.Name, "Err") {
					names = append(names, n.Name)
				}
			}
		}
		return names
	}
	return nil
}

func TestErrorCodesMatchKafka(t *testing.T) {
	for i, r := range errorTable {
		for _, code := range []int16{r.code, r.old} {
			if code != codeUnknown && kerr.ErrorForCode(code) == kerr.UnknownServerError {
				t.Errorf("row %d: %d is no error code", i, code)
			}
		}
	}
	want := map[int16]string{
		codeOffsetOutOfRange: "OFFSET_OUT_OF_RANGE", codeCorruptMessage: "CORRUPT_MESSAGE",
		codeUnknownTopic: "UNKNOWN_TOPIC_OR_PARTITION", codeNotLeader: "NOT_LEADER_FOR_PARTITION",
		codeRequestTimedOut: "REQUEST_TIMED_OUT", codeMessageTooLarge: "MESSAGE_TOO_LARGE",
		codeRecordListTooLarge: "RECORD_LIST_TOO_LARGE", codeStorage: "KAFKA_STORAGE_ERROR",
		codeOutOfOrderSequence: "OUT_OF_ORDER_SEQUENCE_NUMBER", codeInvalidProducerEpoch: "INVALID_PRODUCER_EPOCH",
		codeInvalidTxnState: "INVALID_TXN_STATE", codeInvalidRecord: "INVALID_RECORD", codeUnknownTopicID: "UNKNOWN_TOPIC_ID",
		codeTransactionAbortable: "TRANSACTION_ABORTABLE", codeTxnIDNotAuthorized: "TRANSACTIONAL_ID_AUTHORIZATION_FAILED",
	}
	for code, name := range want {
		if got := kerr.TypedErrorForCode(code); got == nil || got.Message != name {
			t.Errorf("code %d is %v, want %s", code, got, name)
		}
	}
}

func TestWrappedErrorsMapToTheirCodes(t *testing.T) {
	for _, c := range []struct {
		err      error
		new, old int16
	}{
		{nil, 0, 0},
		{fs.ErrNotExist, codeUnknown, codeUnknown},
		{fmt.Errorf("write: %w", &fs.PathError{Err: syscall.ENOSPC}), codeStorage, codeNotLeader},
		{fmt.Errorf("append: %w", &files.OfflineError{}), codeStorage, codeNotLeader},
		{&replica.NotLeaderError{}, codeNotLeader, codeNotLeader},
		{&metadata.UnknownTopicIDError{}, codeUnknownTopicID, codeUnknownTopicID},
		{fmt.Errorf("x: %w", batch.ErrMissingProducerEpoch), codeInvalidProducerEpoch, codeInvalidProducerEpoch},
		{errNotInTxnAbortable, codeTransactionAbortable, codeInvalidTxnState},
	} {
		if got := codeOf(c.err); got != c.new {
			t.Errorf("codeOf(%v) = %d, want %d", c.err, got, c.new)
		}
		if got := codeForOldClients(c.err); got != c.old {
			t.Errorf("oldCodeOf(%v) = %d, want %d", c.err, got, c.old)
		}
	}
}

func TestProduceErrorDetailsLimitsRecordErrors(t *testing.T) {
	e := &batch.InvalidError{Reason: "bad", Records: slices.Repeat([]batch.RecordError{{Index: 1, Message: "m"}}, maxRecordErrors+5)}
	text, records := produceErrorDetails(fmt.Errorf("wrapped: %w", e))
	if text == "" || len(records) != maxRecordErrors || records[0].Index != 1 || records[0].Message != "m" {
		t.Errorf("explain gave %q and %d records", text, len(records))
	}
}

func TestOldVersionsGetRetriableCodes(t *testing.T) {
	moved, behind := &producer.TxnChangedError{}, &replica.HighWatermarkBehindError{}
	for name, c := range map[string]struct{ got, want int16 }{
		"Produce v11":                    {produceCode(moved, 11), 19},
		"Produce v12":                    {produceCode(moved, 12), 51},
		"Produce v3, stalled disk":       {produceCode(&files.StallError{}, 3), 6},
		"Produce v4, stalled disk":       {produceCode(&files.StallError{}, 4), 56},
		"ListOffsets v4":                 {listOffsetsCode(behind, 4), 5},
		"ListOffsets v5":                 {listOffsetsCode(behind, 5), 78},
		"TxnOffsetCommit v1":             {txnOffsetCommitCode(txn.ErrConcurrentTransactions, 1), 15},
		"TxnOffsetCommit v4":             {txnOffsetCommitCode(txn.ErrConcurrentTransactions, 4), 14},
		"TxnOffsetCommit v4, guard lost": {txnOffsetCommitCode(moved, 4), 14},
		"TxnOffsetCommit v5":             {txnOffsetCommitCode(txn.ErrConcurrentTransactions, 5), 51},
		"EndTxn v3, records lost":        {endTxnCode(txn.ErrRecordsLost, 3), 59},
		"EndTxn v4, records lost":        {endTxnCode(txn.ErrRecordsLost, 4), 120},
		"EndTxn v2, fenced":              {endTxnCode(txn.ErrFenced, 2), 90},
		"Heartbeat while loading":        {heartbeatCode(coordinator.ErrLoading), 0},
		"Heartbeat elsewhere":            {heartbeatCode(coordinator.ErrNotCoordinator), 16},
	} {
		if c.got != c.want {
			t.Errorf("%s: code %d, want %d", name, c.got, c.want)
		}
	}
}
