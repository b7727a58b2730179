package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// This file has what the hooks of the Helm chart need, because the image has no shell.

const (
	// waitWhileVariable is no flag, because an image whose kctl lacks a flag would not wait at all.
	waitWhileVariable = "KCTL_WAIT_WHILE_RESOLVES"
	waitWhileHelp     = "If the environment variable " + waitWhileVariable + " is set to a host name, the command " +
		"stops waiting (exit status 10) as soon as that name no longer resolves."
	lookupInterval = 2 * time.Second
)

// waitWhileResolves runs wait, and ends it early when a name server says that name does not exist. An
// empty name never ends it.
//
// The brokers cannot tell a peer that restarts from one that is stopped for good, but Kubernetes
// can: the cluster's Service is gone. The first lookup comes after a pause, so that it does not put
// a Service that is just being deleted into the name server's cache.
func waitWhileResolves(ctx context.Context, name string, lookup func(context.Context, string) ([]string, error),
	wait func(context.Context) error,
) error {
	if name == "" {
		return wait(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	gone := false
	var watcher sync.WaitGroup
	watcher.Go(func() {
		defer cancel()
		for !gone && timeutil.Sleep(ctx.Done(), lookupInterval) {
			_, err := lookup(ctx, name)
			dnsErr, ok := errors.AsType[*net.DNSError](err)
			gone = ok && dnsErr.IsNotFound
		}
	})
	err := wait(ctx)
	cancel()
	watcher.Wait()
	if err != nil && gone {
		return &exit.Error{
			Status: exit.Unhealthy, Text: "the cluster is not healthy, and the host name " + name + " no longer resolves",
		}
	}
	return err
}

func idsBelowFlag() cli.Flag {
	return &cli.IntFlag{Name: "ids-below", Usage: "exit with status 7 unless all broker IDs are below `N`"}
}

// checkIDsBelow refuses if a cluster that keeps only the ids below the flag's would lose a member.
func checkIDsBelow(c *cli.Context, sn health.Cluster) error {
	if !c.IsSet("ids-below") {
		return nil
	}
	if sn.Controller < 0 {
		return &exit.Error{
			Status: exit.Precondition, Text: "cannot determine the cluster members because there is no controller",
			Advice: "start the missing brokers first",
		}
	}
	highest := -1
	for _, b := range sn.Brokers {
		highest = max(highest, int(b.ID))
	}
	if highest < c.Int("ids-below") {
		return nil
	}
	return &exit.Error{
		Status: exit.Precondition, Text: fmt.Sprintf("broker %d is still a member of the cluster", highest),
		Advice: fmt.Sprintf("run `kctl cluster decommission %d` first", highest),
	}
}
