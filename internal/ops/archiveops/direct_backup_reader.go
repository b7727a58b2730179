package archiveops

import (
	"context"
	"errors"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/provider"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const checkFrom = "check --from, and the karst.store.* settings in --config and --set"

// DirectBackupReader reads an object store without a cluster, using the same code as the brokers.
// It cannot write.
type DirectBackupReader struct{ store *objstore.Client }

// OpenDirectBackupReader returns a reader of an object store. It sends no request. The caller
// closes the result.
func OpenDirectBackupReader(c config.ObjectStore, warn func(string)) (*DirectBackupReader, error) {
	store, err := provider.Open(c, objstore.Options{ReadOnly: true, Warn: warn})
	if err != nil {
		return nil, operr.Invalidf("%s", err)
	}
	return &DirectBackupReader{store}, nil
}

// Close ends the connections.
func (d *DirectBackupReader) Close() { d.store.Close() }

// List implements BackupReader. For a location that no cluster has ever written to, it returns an
// error instead of an empty list, because the URL is probably wrong.
func (d *DirectBackupReader) List(ctx context.Context) ([]kctlmsg.Backup, error) {
	list, err := backupstore.List(ctx, d.store)
	if err != nil || len(list) > 0 {
		return list, storeError(err)
	}
	owner, err := storereader.ReadOwner(ctx, d.store)
	if err == nil && owner == (archive.StoreOwner{}) {
		return nil, &operr.Error{Kind: operr.KindNotFound, Text: "no cluster has used this object store", Advice: checkFrom}
	}
	return nil, storeError(err)
}

// VerifyStep implements BackupReader.
func (d *DirectBackupReader) VerifyStep(ctx context.Context, q kctlmsg.VerifyBackupRequest) (kctlmsg.VerifyBackupResponse, error) {
	step, err := backupstore.Verify(ctx, d.store, q)
	return step, storeError(err)
}

// storeError gives an error of the object store the same operr.Kind as when a broker reports that
// error.
func storeError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.As(err, new(*archive.NotFoundError)):
		return &operr.Error{Kind: operr.KindNotFound, Err: err}
	case errors.As(err, new(*archive.RejectedError)):
		return &operr.Error{Kind: operr.KindPrecondition, Err: err}
	}
	return &operr.Error{Err: err, Advice: checkFrom}
}
