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

// This file contains the features that the Helm chart's hooks need, because the image has no shell.

const (
	// waitWhileVariable is an environment variable and not a flag, because an image with an older
	// kctl would reject an unknown flag and not wait at all.
	waitWhileVariable = "KCTL_WAIT_WHILE_RESOLVES"
	waitWhileHelp     = "If the environment variable " + waitWhileVariable + " is set to a host name, the command " +
		"stops waiting (exit status 10) as soon as that name no longer resolves."
	lookupInterval = 2 * time.Second
)

// waitWhileResolves runs wait, and cancels it early if DNS reports that name does not exist. With
// an empty name, it just runs wait.
//
// The brokers cannot distinguish a peer that is restarting from one that has stopped permanently,
// but Kubernetes can: in the second case the cluster's Service is deleted. The first lookup is
// delayed, so that it does not put a Service that is being deleted into the name server's cache.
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

// checkIDsBelow implements --ids-below. It returns an error if scaling the cluster down to the
// broker IDs below the flag's value would drop a current member.
func checkIDsBelow(c *cli.Context, sn health.Cluster) error {
	if !c.IsSet("ids-below") {
		return nil
	}
	if sn.Controller < 0 {
		return &exit.Error{
			Status: exit.PreconditionFailed, Text: "cannot determine the cluster members because there is no controller",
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
		Status: exit.PreconditionFailed, Text: fmt.Sprintf("broker %d is still a member of the cluster", highest),
		Advice: fmt.Sprintf("run `kctl cluster decommission %d` first", highest),
	}
}
