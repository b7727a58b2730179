//go:build !linux

package commitlog

import (
	"errors"
	"os"
)

// Segments are mapped only on Linux.
func mapFile(*os.File, int64) ([]byte, error) { return nil, errors.ErrUnsupported }

func unmap([]byte) {}

func releaseResidentPages([]byte) {}

func loadPages([]byte, int64, int64) error { return errors.ErrUnsupported }
