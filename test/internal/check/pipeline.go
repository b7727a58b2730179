package check

// PipelineStage describes a consume-transform-produce application. It writes one record for each
// record that it reads, in transactions that also commit the consumed offsets.
type PipelineStage struct {
	In, Out []Partition
	Source  func(out int64) (in int64) // value of the record that an output was made from
	Offsets map[Partition]int64        // committed in the end, by input partition
}

// Pipeline checks a stage that has finished its work: each input has exactly one output, in order,
// and the committed offsets are the inputs' end offsets. It requires History.Final for the input
// and the output, read with read_committed.
func Pipeline(h History, s PipelineStage) []Anomaly {
	var r report
	from := map[int64]recordLocation{}
	for _, p := range s.In {
		for _, e := range h.Final[p] {
			from[e.Value] = recordLocation{p, e.Offset}
		}
	}
	times := map[int64]int{}
	for _, p := range s.Out {
		last := map[Partition]int64{}
		for _, e := range h.Final[p] {
			in := s.Source(e.Value)
			source, known := from[in]
			if !known {
				r.add(AnomalyPhantom, p, "output %d at %d has no input", e.Value, e.Offset)
				continue
			}
			if times[in]++; times[in] > 1 {
				r.add(AnomalyProcessedTwice, p, "input %d of %s has output %d at %d too", in, source.partition, e.Value, e.Offset)
				continue
			}
			if prev, ok := last[source.partition]; ok && source.offset < prev {
				r.add(AnomalyReordered, p, "output %d at %d is of offset %d of %s, the one before of %d",
					e.Value, e.Offset, source.offset, source.partition, prev)
			}
			last[source.partition] = source.offset
		}
	}
	for _, p := range s.In {
		end := int64(0)
		for _, e := range h.Final[p] {
			end = e.Offset + 1
			if times[e.Value] == 0 {
				r.add(AnomalyNotProcessed, p, "input %d at %d", e.Value, e.Offset)
			}
		}
		if at := s.Offsets[p]; at < end {
			r.add(AnomalyOffsetsDiffer, p, "committed offset %d, end %d", at, end)
		}
	}
	return r
}
