package metadata

import "maps"

// The methods in this file create images that no command could produce. Such an image is exported
// from the cluster, for example to a backup. It has a valid checksum, and no command is applied to
// it.

// WithoutSettings returns an image in which the resource does not have the named settings.
func (im *Image) WithoutSettings(r Resource, names []string) *Image {
	next, values := *im, maps.Clone(im.Configs(r))
	for _, name := range names {
		delete(values, name)
	}
	next.putConfigs(r, values)
	return &next
}

// WithoutMirrorSettings returns an image whose mirrors have no settings.
func (im *Image) WithoutMirrorSettings() *Image {
	next := *im
	for m := range im.mirrors.All() {
		if len(m.Settings) > 0 {
			head := m.MirrorHeader
			head.Settings = nil
			next.mirrors.alter(*m, AlterMirror{Header: &head}, im.index)
		}
	}
	next.checksum ^= im.mirrors.checksum ^ next.mirrors.checksum
	return &next
}
