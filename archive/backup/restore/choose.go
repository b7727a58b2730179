package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/backup/restore/plan"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/private"
)

// chooser finds the backups that a request asks for, and reads them into its backupReader. It reads
// only the headers near those backups; see points.History.
type chooser struct {
	*backupReader
	q private.RestoreRequest
	// all has every backup, and history those on line, the descent of the store's owner.
	all, history *points.History
	line         archive.Line

	points.Listing                               // the backups near the chosen one
	damaged        map[metadata.ObjectName]error // backups with an intact header whose rest is lost
	tried          map[plan.Choice]bool          // choices that lack the topic
	giveUp         time.Time                     // ends the search for the topic
}

func newChooser(src *backupReader, q private.RestoreRequest) *chooser {
	return &chooser{
		backupReader: src, q: q, all: points.NewHistory(src.store),
		damaged: map[metadata.ObjectName]error{}, tried: map[plan.Choice]bool{},
	}
}

// choose reads the backups. For the restore of a single topic it goes back through older backups
// until one has the topic, which may have been deleted a while ago.
func (c *chooser) choose(ctx context.Context) (err error) {
	if c.line, err = c.all.OwnersLine(ctx); err != nil {
		return err
	} else if c.q.Exact {
		c.line = c.line.ExactTo(c.q.AtMs)
	}
	c.history = c.all.Along(c.line)
	if c.q.Point == "" || c.q.Exact {
		_, err := c.history.Search(ctx, c.q.AtMs, func(w points.Window) (bool, error) { return c.chooseIn(ctx, w) })
		return err
	}
	w := points.Window{HasOldest: true, HasNewest: true}
	if name, ok := archive.ParseName(c.q.Point); ok {
		switch head, err := points.ReadHead(ctx, c.store, name); {
		case err == nil:
			w.Heads = append(w.Heads, head)
		case !points.Lost(err):
			return err
		case !errors.Is(err, objects.ErrNotFound):
			w.Unreadable = append(w.Unreadable, points.Unreadable{Name: name, Err: err})
		}
	}
	_, err = c.chooseIn(ctx, w)
	return err
}

// chooseIn returns false and no error if the window is too small for a decision.
func (c *chooser) chooseIn(ctx context.Context, w points.Window) (bool, error) {
	c.Listing = points.Listing{Unreadable: slices.Clone(w.Unreadable)}
	for _, h := range w.Heads {
		if err := c.damaged[h.Name]; err != nil {
			c.Unreadable = append(c.Unreadable, points.Unreadable{Name: h.Name, Err: err})
		} else {
			c.Heads = append(c.Heads, h)
		}
	}
	if n := len(c.Unreadable); len(c.Heads) == 0 && n > 0 && lacksKey(c.Unreadable[n-1].Err) {
		return false, c.refuseUnreadable(c.Unreadable[n-1])
	}
	if !plan.Decides(c.Heads, c.q, w.HasOldest, w.HasNewest) {
		return false, nil
	}
	choices, err := plan.Choices(c.Heads, c.q, c.line)
	if err != nil {
		return false, c.explain(err)
	}
	for _, choice := range choices {
		if c.tried[choice] {
			continue
		} else if len(c.tried) > 0 && time.Now().After(c.giveUp) {
			return false, archive.Refusedf("the newest backups do not contain topic %s; use --at to specify a time "+
				"when the topic existed",
				c.q.Topic)
		}
		if name, err := c.read(ctx, choice, c.q.AtMs); points.Lost(err) {
			c.damaged[name] = err
			return c.chooseIn(ctx, w)
		} else if err != nil {
			return false, err
		}
		if t, ok := c.Topic(c.q.Topic); c.q.Topic == "" || ok && t.Stored() {
			return true, c.checkSkipped()
		}
		c.tried[choice], c.giveUp = true, cmp.Or(c.giveUp, time.Now().Add(private.Timeout))
	}
	if !w.HasOldest {
		return false, nil
	}
	return false, c.explain(plan.NoTopic(c.Heads, c.q))
}

// skipped returns the unreadable backups from chosen on that the request may mean.
func (c *chooser) skipped(chosen metadata.Stamp) []points.Unreadable {
	return slices.DeleteFunc(slices.Clone(c.Unreadable), func(u points.Unreadable) bool {
		// A backup that follows one from after the requested time is after that time too.
		return u.Name.Compare(chosen) < 0 || slices.ContainsFunc(c.Heads, func(h archive.PointHead) bool {
			return c.q.AtMs != 0 && h.TimeMillis > c.q.AtMs && h.Name.Compare(u.Name.Stamp) < 0
		})
	})
}

// checkSkipped refuses to restore an older backup in the place of an unreadable one, unless the
// request allows that. A key that is lacking is no loss, but a mistake in the settings.
func (c *chooser) checkSkipped() error {
	for _, u := range c.skipped(c.Main().Name.Stamp) {
		if lacksKey(u.Err) {
			return c.refuseUnreadable(u)
		} else if !c.q.Partial {
			return archive.Refusedf("backup %s cannot be read: %v; fix the problem, or add --partial to use the "+
				"previous backup", archive.FormatName(u.Name), u.Err)
		}
	}
	return nil
}

// explain returns the reason why no backup fits: an unreadable one, or else err.
func (c *chooser) explain(err error) error {
	if skipped := c.skipped(metadata.Stamp{}); len(skipped) > 0 {
		return c.refuseUnreadable(skipped[0])
	}
	return c.mentionAbandoned(err)
}

func (c *chooser) refuseUnreadable(u points.Unreadable) error {
	return archive.Refusedf("backup %s cannot be read: %v; fix the problem, or specify another backup",
		archive.FormatName(u.Name), u.Err)
}

func lacksKey(err error) bool {
	return errors.Is(err, objects.ErrNoKey) || errors.Is(err, objects.ErrWrongKey)
}

// readPlanInput chooses the backups, and reads into in what else the plan needs from the store.
func (c *chooser) readPlanInput(ctx context.Context, in *plan.Input) error {
	if err := c.choose(ctx); err != nil {
		return err
	}
	in.Source, in.Heads, in.Newest, in.Line = c.Source, c.Heads, c.Last().Image, c.line
	for _, u := range c.skipped(c.Main().Name.Stamp) {
		in.Warnings = append(in.Warnings, metadata.RestoreNote{Text: fmt.Sprintf(
			"Backup %s cannot be read, so an earlier one is restored. The error was: %v.",
			archive.FormatName(u.Name), u.Err)})
		in.Skipped = u.Err
	}
	if err := c.warnOfAbandoned(ctx, in); err != nil {
		return err
	}
	if plan.TakesNewest(c.q) || in.Skipped != nil && c.q.AtMs == 0 {
		var err error
		if in.Later, err = points.FindLater(ctx, c.store, c.Point); err != nil {
			return err
		}
	}
	if err := c.checkExact(ctx, in); err != nil {
		return err
	}
	if c.q.Topic != "" {
		// A topic that is restored alone gets a new id, so the newest leader epochs do not matter.
		in.Namesake = c.findNamesake(ctx)
		return nil
	}
	return c.readNewest(ctx, in)
}

// readNewest reads what the store's newest backups say about leader epochs and generations.
func (c *chooser) readNewest(ctx context.Context, in *plan.Input) error {
	w, err := c.all.Search(ctx, 0, func(w points.Window) (bool, error) { return len(w.Heads) > 0, nil })
	if err != nil || len(w.Heads) == 0 {
		return err
	}
	newest := w.Heads[len(w.Heads)-1]
	in.Generation, in.NewestMillis = newest.Name.Generation, max(newest.TimeMillis, in.Later.UploadedMillis)
	for _, u := range w.Unreadable {
		in.Generation = max(in.Generation, u.Name.Generation)
	}
	if newest.Name == c.Last().Name {
		return nil
	}
	p, err := points.Read(ctx, c.store, newest.Name)
	if err == nil {
		in.Newest = p.Image
	} else if points.Lost(err) { // a damaged newest backup must not keep an older one from being restored
		return nil
	}
	return err
}

// namesakeReach is how many backups findNamesake looks back.
const namesakeReach = 1024

// findNamesake returns the last backup in which an earlier topic had the requested name, or nil if
// it finds none. Clients often create a topic again as soon as it is deleted, and then the newest
// backups have the new topic and not the one that the user wants. To stay fast, it tries only the
// backups that are 1, 2, 4, 8 and so on before the chosen one, and then bisects the last step. It
// skips unreadable backups.
func (c *chooser) findNamesake(ctx context.Context) (found *archive.PointHead) {
	ctx, cancel := context.WithTimeout(ctx, private.Timeout/4)
	defer cancel()
	chosen, _ := c.Topic(c.q.Topic)
	names, _ := c.history.Before(ctx, chosen.In.Name, namesakeReach) // empty after an error
	try := func(back int) bool {
		p, err := points.Read(ctx, c.store, names[max(0, len(names)-back)])
		for ; err == nil && p.Deletion && !c.q.Partial && back < len(names); back++ { // it displaces no backup
			p, err = points.Read(ctx, c.store, names[len(names)-back-1])
		}
		if err != nil {
			return false
		}
		t, ok := (plan.Source{Point: p}).Topic(c.q.Topic)
		if !ok || t.ID == chosen.ID || !t.Stored() {
			return false
		}
		found = &p.PointHead
		return true
	}
	for back := 1; back < 2*len(names); back *= 2 {
		if try(back) {
			for step := back / 4; step > 0; step /= 2 {
				if try(back - step) {
					back -= step
				}
			}
			break
		}
	}
	return found
}
