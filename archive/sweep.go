package archive

import (
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// The sweep is the only code that deletes pieces and catalogs. It cannot read the catalogs of all
// points, so it goes by one point of each generation, its horizon: the oldest that stays and is
// not kept for ever. Every later pointer of that generation lists only
//
//   - objects that the horizon's pointer for that partition lists, and
//   - objects of that generation whose stamp is at least that pointer's Committed,
//
// because each upload is named after an image that has the pointer which it replaces. So the
// horizon protects the later points, the cluster itself, and uploads and points that are under way.
// What it does not protect can never be needed again, which makes a DELETE harmless however late
// it lands.
//
// Pointers of another generation are adopted only before the first point of a generation. So any
// point can be deleted at any time: the next one becomes the horizon.

// SweepPlan says what a sweep does with the points.
type SweepPlan struct {
	// Expired must be gone from the store before any other object is deleted.
	Expired []metadata.ObjectName
	// Horizons go to Needed.AddHorizon, and Roots to Needed.AddRoot. Unless all can be read, nothing
	// else is deleted.
	Horizons, Roots []metadata.ObjectName
}

// PlanSweep decides on all points of a store. im is the controller's image, which holds the claim
// and is not older than the listing. The plan is refused if another cluster has been at work, or
// the generation has no horizon; see NeedsInterim.
func PlanSweep(im *metadata.Image, points []PointHead, nowMillis int64) (SweepPlan, error) {
	points = slices.SortedFunc(slices.Values(points), ComparePoints)
	if err := checkPoints(im, points); err != nil {
		return SweepPlan{}, err
	}
	var plan SweepPlan
	var horizon PointHead
	complete, _ := ChoosePoint(points, 0, false)
	for i, h := range points {
		stale := !h.Kept() && h.ExpiresMillis <= nowMillis
		switch {
		case h != complete && (stale || h.replacedBy(points[i+1:])):
			plan.Expired = append(plan.Expired, h.Name)
		case h.Kept() || stale:
			plan.Roots = append(plan.Roots, h.Name)
		case h.Name.Generation != horizon.Name.Generation:
			horizon, plan.Horizons = h, append(plan.Horizons, h.Name)
		case h.Name.Compare(horizon.LastCommit) < 0: // of another controller, so its pointers may be older
			plan.Roots = append(plan.Roots, h.Name)
		}
	}
	if horizon.Name.Generation != metadata.StampOf(im).Generation { // nothing protects a point under way
		return SweepPlan{}, errors.New("this generation has no point that can be its horizon")
	}
	return plan, nil
}

func checkPoints(im *metadata.Image, points []PointHead) error {
	now := metadata.StampOf(im)
	for _, h := range points {
		switch {
		case h.Name.Generation == now.Generation && h.Cluster != im.ClusterID():
			return fmt.Errorf("%s was written by cluster %s, which also uses this store", PointKey(h.Name), h.Cluster)
		case h.Name.Compare(now) > 0:
			return fmt.Errorf("%s is newer than the metadata of this cluster", PointKey(h.Name))
		}
	}
	return nil
}

// replacedBy reports whether h is an interim point with a successor. The last one of a generation
// lasts like a backup, since it may have topics that the next generation lacks.
func (h PointHead) replacedBy(later []PointHead) bool {
	return h.Interim && slices.ContainsFunc(later, func(l PointHead) bool {
		return l.Name.Generation == h.Name.Generation && !l.Kept()
	})
}

// NeedsInterim reports whether the sweep must first write an interim point: the generation has no
// point that is younger than maxAgeMillis and can be its horizon.
func NeedsInterim(generation uint32, points []PointHead, nowMillis, maxAgeMillis int64) bool {
	return !slices.ContainsFunc(points, func(h PointHead) bool {
		age := nowMillis - h.TimeMillis
		return h.Name.Generation == generation && !h.Interim && h.ExpiresMillis > nowMillis &&
			age >= 0 && age < maxAgeMillis
	})
}

// Needed tells which pieces and catalogs must stay.
type Needed struct {
	generation uint32
	horizons   []*Point
	catalogs   map[metadata.PartitionID][]metadata.ObjectName
}

// NeededBy begins with what the cluster needs. im must be taken before the points are listed: a
// point that the listing misses because it is new is then protected too.
func NeededBy(im *metadata.Image) *Needed {
	n := &Needed{
		generation: metadata.StampOf(im).Generation, catalogs: map[metadata.PartitionID][]metadata.ObjectName{},
	}
	n.AddImage(im)
	return n
}

// AddImage is AddHorizon for an image that is in no point.
func (n *Needed) AddImage(im *metadata.Image) {
	n.AddHorizon(&Point{PointHead: PointHead{Name: NewName(im, 0)}, Image: im})
}

// AddHorizon keeps what a point and all later pointers of its generation need.
func (n *Needed) AddHorizon(p *Point) {
	n.horizons = append(n.horizons, p)
	n.AddRoot(p)
}

// AddRoot keeps what a point lists.
func (n *Needed) AddRoot(p *Point) {
	for id, pointer := range p.Pointers() {
		if !slices.Contains(n.catalogs[id], pointer.Catalog) {
			n.catalogs[id] = append(n.catalogs[id], pointer.Catalog)
		}
	}
}

// Recent reports whether an object stays whatever the catalogs list.
func (n *Needed) Recent(k Key) bool {
	return k.Kind == KindPoint || k.Name.Generation > n.generation ||
		slices.ContainsFunc(n.horizons, func(h *Point) bool {
			return k.Name.Generation == h.Name.Generation && k.Name.Compare(h.lowestNewStamp(k.Partition)) >= 0
		})
}

// lowestNewStamp is the lowest stamp that an object can have which a pointer after h adds to a partition.
// The point's own stamp would not do for a partition that it has: an upload may have begun before
// the point, and be committed after it.
func (p *Point) lowestNewStamp(id metadata.PartitionID) metadata.Stamp {
	if t, ok := p.Image.TopicByID(id.Topic); ok && int(id.Partition) < len(t.Partitions) {
		return p.Pointer(id).Committed
	}
	return p.Name.Stamp
}

// Catalogs are those of a partition that stay with all their pieces. Do not modify.
func (n *Needed) Catalogs(id metadata.PartitionID) []metadata.ObjectName { return n.catalogs[id] }

// Garbage returns the objects that may be deleted, out of some of one partition. If read fails for
// a catalog, there are none.
func (n *Needed) Garbage(
	id metadata.PartitionID, objects []Key, read func(metadata.ObjectName) (*Catalog, error),
) ([]Key, error) {
	listed := map[Key]bool{}
	for _, name := range n.catalogs[id] {
		c, err := read(name)
		if err != nil {
			return nil, err
		}
		listed[Key{KindCatalog, id, name}] = true
		for _, p := range c.Pieces {
			listed[Key{KindPiece, id, p.Name}] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(objects), func(k Key) bool {
		return k.Partition != id || listed[k] || n.Recent(k)
	}), nil
}
