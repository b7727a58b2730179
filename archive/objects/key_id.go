package objects

import (
	"context"
	"encoding/hex"
	"io"
)

// KeyIDs returns the ids of the client's keys, in their order.
func (c *Client) KeyIDs() (ids []string) {
	for _, k := range c.o.Keys {
		ids = append(ids, k.String())
	}
	return ids
}

// KeyOf implements Store.
func (c *Client) KeyOf(ctx context.Context, name string) (id string, err error) {
	err = c.do(ctx, Get, name, func(a *attempt) error {
		r, size, err := a.open(c.backend, encryptedName(name), 0, headerBytes)
		if err != nil {
			return err
		}
		defer r.close()
		if size < headerBytes {
			return errShort(headerBytes)
		}
		var header [headerBytes]byte
		if _, err := io.ReadFull(r, header[:]); err != nil {
			return err
		}
		if header[0] != encryptionVersion {
			return errAltered(0)
		}
		id = hex.EncodeToString(header[2:6])
		return nil
	})
	return id, err
}
