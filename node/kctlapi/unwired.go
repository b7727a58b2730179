package kctlapi

import "github.com/karstlog/karst/protocol/private"

type noRestores struct{ Restores }

func (noRestores) Status() *private.Restore { return nil }
