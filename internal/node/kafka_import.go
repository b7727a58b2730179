package node

import (
	"context"

	"github.com/karstlog/karst/internal/node/kafkaimport"
)

func (n *Node) importOptions() kafkaimport.Options {
	return kafkaimport.Options{FS: n.o.FS, Config: n.o.Config, Static: n.o.Static, Self: n.id, Wall: n.o.Wall, Logger: n.log}
}

// finishImport completes an import from Kafka. It runs at every startup, after the broker has
// registered and before it assigns a producer id.
func (n *Node) finishImport(ctx context.Context, parts *components, last kafkaimport.LastRun) error {
	o := n.importOptions()
	release, err := o.FinishImport(ctx, n.cluster, n.dirs, last)
	if release {
		parts.start("Kafka's transactions", func(ctx context.Context) error {
			o.RemoveImportedTxnIDs(ctx, n.quorum)
			return nil
		}, nil)
	}
	return err
}
