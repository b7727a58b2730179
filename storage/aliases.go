package storage

import (
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
	"github.com/karstlog/karst/storage/producer"
)

// Temporary names for callers that do not import the packages below this one yet.

type (
	AbortedTxn        = files.AbortedTxn
	CorruptError      = files.CorruptError
	EpochStart        = files.EpochStart
	FullError         = files.FullError
	MetaProperties    = files.MetaProperties
	OfflineError      = files.OfflineError
	PartitionMetadata = files.PartitionMetadata
)

var (
	ReadCheckpoint        = files.ReadCheckpoint
	ReadEpochFile         = files.ReadEpochFile
	ReadMetaProperties    = files.ReadMetaProperties
	ReadPartitionMetadata = files.ReadPartitionMetadata
)

type (
	StallError     = files.StallError
	TopicPartition = files.TopicPartition
)

var (
	WriteCheckpoint        = files.WriteCheckpoint
	WriteEpochFile         = files.WriteEpochFile
	WriteMetaProperties    = files.WriteMetaProperties
	WritePartitionMetadata = files.WritePartitionMetadata
)

type (
	CoordinatorEpochError   = producer.CoordinatorEpochError
	OutOfOrderSequenceError = producer.OutOfOrderSequenceError
	ProducerEpochError      = producer.EpochError
	ProducerInfo            = producer.Info
	TxnGuard                = producer.TxnGuard
	TxnMovedError           = producer.TxnChangedError
	TxnStateError           = producer.TxnStateError
)

type (
	Appended        = commitlog.Appended
	CleanStats      = commitlog.CompactStats
	Config          = commitlog.Config
	ContinuityError = commitlog.ContinuityError
	Damage          = commitlog.Damage
)

var DefaultConfig = commitlog.DefaultConfig

type (
	Ends      = commitlog.Ends
	EpochEnd  = commitlog.EpochEnd
	FileCache = commitlog.FileCache
	Held      = commitlog.Blockage
)

const (
	HeldByFailure     = commitlog.BlockedByFailure
	HeldByReplicas    = commitlog.BlockedByReplicas
	HeldByTimestamps  = commitlog.BlockedByTimestamps
	HeldByTransaction = commitlog.BlockedByTransaction
)

type (
	HeldReason = commitlog.BlockReason
	Log        = commitlog.Log
)

var NewFileCache = commitlog.NewFileCache

type OffsetRangeError = commitlog.OffsetRangeError

var Open = commitlog.Open

type (
	Options              = commitlog.Options
	ReadOptions          = commitlog.ReadOptions
	Repaired             = commitlog.DamagedRange
	SegmentInfo          = commitlog.SegmentInfo
	SegmentTooSmallError = commitlog.SegmentTooSmallError
	Slice                = commitlog.Slice
	StaleEpochError      = commitlog.StaleEpochError
	Sum                  = commitlog.Sum
	TimeOffset           = commitlog.TimeOffset
)

type DirState = dirstate.State

var ReadDirState = dirstate.Read

var Dump = inspect.Dump

type (
	DumpEntry = inspect.DumpEntry
	Import    = inspect.Import
)

var ImportScan = inspect.ImportScan

type (
	ImportedPartition = inspect.ImportedPartition
	ImportedTopic     = inspect.ImportedTopic
	IndexEntry        = inspect.IndexEntry
	Problem           = inspect.Problem
)

var Repair = inspect.Repair

type (
	Report         = inspect.Report
	TimeIndexEntry = inspect.TimeIndexEntry
)

var Verify = inspect.Verify

type VerifyOptions = inspect.VerifyOptions
