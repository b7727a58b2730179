package proc

import (
	"errors"
	"strings"

	"github.com/karstlog/karst/internal/testkit/backdate"
	"github.com/karstlog/karst/internal/vfs"
)

// EndGracePeriod applies backdate.EndGracePeriod to the broker's data directory, or to its log.dirs.
func (b *Broker) EndGracePeriod() (err error) {
	dirs := b.Data
	for _, s := range b.o.Settings {
		if value, ok := strings.CutPrefix(s, "log.dirs="); ok {
			dirs = value
		}
	}
	for dir := range strings.SplitSeq(dirs, ",") {
		err = errors.Join(err, backdate.EndGracePeriod(vfs.OS(), dir))
	}
	return err
}

// EndGracePeriod calls Broker.EndGracePeriod for every broker.
func (c *Cluster) EndGracePeriod() {
	c.t.Helper()
	for _, b := range c.Brokers {
		if err := b.EndGracePeriod(); err != nil {
			c.t.Fatal(err)
		}
	}
}
