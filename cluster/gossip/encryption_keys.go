package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/memberlist"
)

func checkKeys(keys [][]byte) error {
	for _, key := range keys {
		if err := memberlist.ValidateKey(key); err != nil {
			return fmt.Errorf("invalid gossip key of %d bytes: expected 16, 24 or 32", len(key))
		}
	}
	return nil
}

// SetKeys replaces Options.Keys while gossip runs. It cannot switch encryption on or off. After an
// error nothing has changed. Calls must not overlap.
func (g *Gossip) SetKeys(keys [][]byte) error {
	if g.keyring == nil || len(keys) == 0 {
		return errors.New("enabling or disabling gossip encryption requires a restart")
	}
	if err := checkKeys(keys); err != nil {
		return err
	}
	var errs []error
	for _, key := range keys {
		errs = append(errs, g.keyring.AddKey(key))
	}
	errs = append(errs, g.keyring.UseKey(keys[0]))
	// Remove keys from the end, because memberlist shifts the keys behind a removed one while
	// packets are being decrypted.
	for _, old := range slices.Backward(slices.Clone(g.keyring.GetKeys())) {
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			errs = append(errs, g.keyring.RemoveKey(old))
		}
	}
	return errors.Join(errs...)
}
