// Package memory divides the broker's memory limit among the buffers whose size or number clients
// control. A Budget consists of pools, and a Reservation holds bytes in one Pool.
// docs/production.md describes the result for operators.
//
// There is one pool for each stage of a request and each kind of reservation, because in a single
// queue a heartbeat would wait behind the slowest upload. A request always reserves memory in the
// same order: Requests, then Validation or Reading, and finally Responses, which never blocks. A
// reservation is thus never held while waiting for the same or an earlier stage, so the queues
// cannot deadlock.
//
// The pools and the cache of parsed schemas add up to at most three quarters of the limit, or five
// sixths with an object store. A full schema registry adds a twenty-fourth. The rest is left for
// connections, partitions and the garbage collector.
package memory

import (
	"math"
	"runtime"
)

const (
	// minLimit is the smallest limit from which the pool sizes are derived. Below it, the pools
	// could not hold even a few ordinary requests.
	minLimit = 128 << 20
	// Without a memory limit, the pools are sized as for defaultLimit, or for limitPerCore times
	// the cores if that is more.
	defaultLimit = 1 << 30
	limitPerCore = 256 << 20

	maxHTTP   = 64 << 20
	maxParsed = 32 << 20
	// The schema registry may store defaultStored bytes if the process has no memory limit, and
	// never more than maxStored.
	defaultStored = 128 << 20
	maxStored     = 1 << 30
)

// Options configures a Budget. The zero value gives the defaults.
type Options struct {
	Limit    int64 // the memory limit of the process; 0: none
	Requests int64 // queued.max.request.bytes; 0 or less: derived from the limit
	Cache    int64 // karst.store.cache.bytes; 0: there is no object store
}

// Budget holds the memory pools of one broker.
type Budget struct {
	// Clients holds the pools of the client listeners. Brokers holds those of the cluster port,
	// which carries replication, transaction markers and metadata changes. They are separate so
	// that clients cannot starve that traffic.
	Clients, Brokers *ServerPools

	// Validation is for decompressing, recompressing and converting produced records.
	// SmallValidation serves small batches while Validation is busy.
	Validation, SmallValidation *Pool
	// Reading is for stored batches that are read into memory: by share fetches, down-conversion
	// for old consumers and searches by timestamp. It is separate from Validation because its
	// holders wait for disks.
	Reading *Pool
	// Console is for the records that console pages read. A batch that is larger than half of the
	// pool is not displayed.
	Console *Pool
	HTTP    HTTPPools
	Schemas SchemaBudget
	// Mirror is for the records that mirrors have fetched and not yet written.
	Mirror *Pool
	// StoreCache is for data that is read from the object store, and StoreUpload for data that is
	// written to it. Both are nil without an object store. StoreCache gets at most a sixteenth of
	// the memory limit.
	StoreCache, StoreUpload *Pool

	// ProducerStateBytes is the memory limit for transactional ids, and separately for producer
	// state. Above it, idle ids and producers are evicted.
	ProducerStateBytes int64
	// ParkedFetchBytes limits the memory for the partitions of fetches that wait for data. Above
	// it, a fetch gets its response immediately. FetchSessionBytes does the same for fetch
	// sessions. Above it, a fetch gets no session.
	ParkedFetchBytes, FetchSessionBytes int64
	// RecordBytes limits the size of a decompressed record that must be held in memory as a whole.
	// It is 1/32 of the memory limit, but at least 16 MiB and at most 128 MiB.
	RecordBytes int
}

// HTTPPools holds the memory pools of the HTTP API.
type HTTPPools struct {
	// Bodies is for request bodies and the batches that are built from them. It is reserved before
	// all other stages.
	Bodies *Pool
	// Reading is for a fetch response while it is turned into JSON.
	Reading *Pool
	// Pages is charged with the JSON of fetched records until the client has read it. Once it is a
	// quarter full, responses are made smaller. When it is full, reads wait and slow clients are
	// disconnected.
	Pages *Pool
}

// SchemaBudget is the schema registry's share of the budget.
type SchemaBudget struct {
	// Calls is for large registry requests while they are parsed and compared, and while their
	// response is sent. It is reserved after HTTPPools.Bodies.
	Calls *Pool
	// ParsedBytes limits the cache of parsed schemas. StoredBytes limits the stored schemas; above
	// it, new registrations are rejected.
	ParsedBytes, StoredBytes int
}

// ServerPools holds the memory pools of one protocol server.
type ServerPools struct {
	Requests Requests
	// Calls is charged with requests that wait for their response.
	Calls *Pool
	// Responses is charged with responses that the client has not read yet.
	Responses *Pool
	// Buffers is for optional memory that only makes a connection faster: write buffers and cached
	// names.
	Buffers *Pool
}

// Requests holds the memory pools for request frames.
type Requests struct {
	// Small has one small buffer for each connection, so that a small request never waits behind a
	// large one.
	Small *Pool
	// Large is for large requests that are still being received, which takes as long as their
	// clients need to send them.
	Large *Pool
	// Arrived is for large requests that the kernel has received completely. No reservation in it
	// waits for a client.
	Arrived *Pool
}

// New returns a Budget that divides the memory limit among the pools. Of 512 MiB, they get:
//
//	small_requests    64    calls      14    http_bodies   12    mirror         7
//	large_requests    42    responses  22    http_reading   4    store_cache   32
//	arrived_requests  14    buffers    19    http_pages    16    store_upload   8
//	validation        28    reading    28    schemas        8    cluster_*     42
//	small_validation   7    console    20
//
// Waiting fetches and fetch sessions get 14 MiB each.
func New(o Options) *Budget {
	cores := int64(runtime.GOMAXPROCS(0))
	limit := max(o.Limit, minLimit)
	if o.Limit <= 0 {
		limit = max(defaultLimit, cores*limitPerCore)
	}
	http, calls, parsed := min(limit/16, maxHTTP), limit/64, min(limit/64, maxParsed)
	// The other pools take three quarters of rest, which leaves just enough for the HTTP API, the
	// schema registry's calls and the cache of parsed schemas.
	rest := limit - (http+calls+parsed)/3*4
	b := &Budget{
		ParkedFetchBytes: rest / 32, FetchSessionBytes: rest / 32, Console: NewPool("console", rest/16),
		HTTP:    HTTPPools{NewPool("http_bodies", http/8*3), NewPool("http_reading", http/8), NewPool("http_pages", http/2)},
		Schemas: SchemaBudget{NewPool("schemas", calls), int(parsed), int(min(limit/24, maxStored))},
	}
	b.ProducerStateBytes = limit / 8
	if o.Limit <= 0 {
		b.ProducerStateBytes = limit / 4
		rest, b.Console.size = limit, limit/4
		b.ParkedFetchBytes, b.FetchSessionBytes = math.MaxInt64, math.MaxInt64
		b.Schemas.ParsedBytes, b.Schemas.StoredBytes = maxParsed, defaultStored
	}
	clients, brokers := o.Requests, o.Requests
	if o.Requests <= 0 {
		clients, brokers = rest/4, rest/16
	}
	b.Clients, b.Brokers = newServerPools("", clients, rest), newServerPools("cluster_", brokers, rest/4)
	if o.Requests <= 0 { // small requests keep an eighth of the limit, so that slow senders do not fill it sooner
		more := (limit - rest) / 8
		b.Clients.Requests.Small.size += more
		b.Console.size -= more
	}
	b.Validation = newCPUWorkPool("validation", rest/16, cores)
	b.SmallValidation = newCPUWorkPool("small_validation", rest/64, cores)
	b.Reading = newCPUWorkPool("reading", rest/16, cores)
	b.Mirror = NewPool("mirror", rest/64)
	if o.Cache > 0 {
		b.StoreCache, b.StoreUpload = NewPool("store_cache", o.Cache), NewPool("store_upload", limit/64)
		if o.Limit > 0 {
			b.StoreCache.size = min(o.Cache, limit/16)
		}
	}
	b.RecordBytes = int(min(max(limit/32, 16<<20), 128<<20))
	return b
}

func newServerPools(prefix string, requests, limit int64) *ServerPools {
	return &ServerPools{
		Requests: newRequestPools(prefix, requests),
		Calls:    NewPool(prefix+"calls", limit/32), Responses: NewPool(prefix+"responses", limit/20),
		Buffers: NewPool(prefix+"buffers", limit/24),
	}
}

func newRequestPools(prefix string, size int64) Requests {
	return Requests{
		Small: NewPool(prefix+"small_requests", size/2), Large: NewPool(prefix+"large_requests", size/8*3),
		Arrived: NewPool(prefix+"arrived_requests", size/8),
	}
}

// newCPUWorkPool makes a pool for CPU-bound work. It grants at most one reservation for each core:
// more would not finish sooner, and would make small requests wait for a core.
func newCPUWorkPool(name string, size, cores int64) *Pool {
	p := NewPool(name, size)
	p.minCharge = size / max(2, cores)
	return p
}

// Used returns the bytes that are reserved in all three pools.
func (r Requests) Used() int64 { return r.Small.Used() + r.Large.Used() + r.Arrived.Used() }

// Waiting is the number of requests that wait for memory.
func (r Requests) Waiting() int { return r.Small.Waiting() + r.Large.Waiting() + r.Arrived.Waiting() }

// PoolUsage is a snapshot of one pool's size and use.
type PoolUsage struct {
	Name       string
	Size, Used int64
	Waiting    int
}

// Usage returns a snapshot of each pool.
func (b *Budget) Usage() []PoolUsage {
	pools := []*Pool{b.Validation, b.SmallValidation, b.Reading, b.Console, b.Mirror}
	pools = append(pools, b.HTTP.Bodies, b.HTTP.Reading, b.HTTP.Pages, b.Schemas.Calls)
	if b.StoreCache != nil {
		pools = append(pools, b.StoreCache, b.StoreUpload)
	}
	for _, c := range []*ServerPools{b.Clients, b.Brokers} {
		pools = append(pools, c.Requests.Small, c.Requests.Large, c.Requests.Arrived, c.Calls, c.Responses, c.Buffers)
	}
	all := make([]PoolUsage, len(pools))
	for i, p := range pools {
		all[i] = PoolUsage{Name: p.name, Size: p.size, Used: p.Used(), Waiting: p.Waiting()}
	}
	return all
}
