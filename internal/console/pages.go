package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/console/userconn"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/util/fairshare"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	pageTimeout  = 20 * time.Second
	partTimeout  = 5 * time.Second
	staleView    = 20 * time.Second
	writeTimeout = time.Minute
	maxScans     = 4
	maxExports   = 8 // each is held in memory until the browser has read it
	maxTails     = 16

	contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
		"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)

// Backend is the parts of a running broker that the pages use.
type Backend struct {
	ID     int32
	Name   string // of the cluster
	Model  *clusterview.Service
	Relay  *userconn.Relay
	Image  func() *metadata.Image
	Decide func(acl.Request) acl.Decision
	Audit  *audit.Logger
	Memory *memory.Pool     // for reading records; nil: not counted
	HTTP   memory.HTTPPools // for forms
	// AllowsAny reports whether Decide allows a request for some name.
	AllowsAny func(acl.Request) bool
	// Findings provides the results of the cluster health checks.
	Findings HealthChecker
	// Events reads a page of the event history.
	Events func(context.Context, kctlmsg.EventQuery, health.AuthorizeFunc) kctlmsg.EventPage
	// FencedFor returns how long this broker has known another broker to be fenced.
	FencedFor func(metadata.BrokerID) time.Duration
	// RequestName returns the readable name of the API that has this label in the metrics.
	RequestName func(label string) string
}

// PageOptions configures the web console, and who may view and change what.
type PageOptions struct {
	// Backend returns nil while the broker starts.
	Backend func() *Backend
	// Authenticator is nil if security is off.
	Authenticator Authenticator
	// SignOn enables single sign-on. The identity provider sends the browser back to RedirectURL
	// or, if that is empty, to the address that the browser has used.
	SignOn      bool
	RedirectURL string
	// Without security, Loopback or Records allows reading records, and Loopback or Write allows changes.
	Loopback, Records, Write bool
	// Hosts are accepted in the Host header, in addition to IP addresses, localhost and advertised
	// hosts.
	Hosts []string
}

type site struct {
	PageOptions
	sessions          *sessions
	submissions       submissions
	scans, exports    chan struct{}
	tails             *fairshare.Slots
	reassignmentMeter partitionops.ProgressMeter
}

type route struct {
	path, section string
	cluster       bool // needs the permission to describe the cluster
	show          func(*request) error
}

// routes lists the pages. The first page of each section is in the menu. Names of topics and groups
// are query parameters and not path segments, because a group may be called "..".
func routes() []route {
	return append([]route{
		{"/", "Overview", true, overviewPage},
		{"/brokers", "Brokers", true, brokersPage},
		{"/broker", "Brokers", true, brokerPage},
		{"/topics", "Topics", false, topicsPage},
		{"/topics/deleted", "Topics", false, deletedTopicsPage},
		{"/topic", "Topics", false, topicTab("Overview", topicPage)},
		{"/topic/messages", "Topics", false, topicTab("Records", messagesPage)},
		{"/topic/record", "Topics", false, topicTab("Records", recordPage)},
		{"/topic/tail", "Topics", false, topicTab("Records", tailStream)},
		{"/topic/producers", "Topics", false, topicTab("Producers", producersPage)},
		{"/topic/settings", "Topics", false, topicTab("Settings", topicSettingsPage)},
		{"/groups", "Groups", false, groupsPage},
		{"/group", "Groups", false, groupTab("Overview", groupPage)},
		{"/group/reset", "Groups", false, groupTab("Reset offsets", resetPage)},
		{"/group/skip", "Groups", false, groupTab(skipTab, skipPage)},
		{"/transactions", "Transactions", false, transactionsPage},
		{"/transaction", "Transactions", false, transactionPage},
		{"/clients", "Clients", true, clientsPage},
		{"/events", "Events", true, eventsPage},
		{"/quorum", "Quorum", true, quorumPage},
		{"/storage", "Storage", true, storagePage},
		{"/backups", "Backups", true, backupsPage},
		{"/backups/create", "Backups", true, backupTab("Back up now", createBackupPage)},
		{"/backups/restore", "Backups", true, backupTab("Restore a topic", restorePage)},
		{"/moves", "Moves", true, reassignmentsPage},
		{"/moves/rebalance", "Moves", true, rebalancePage},
		{"/mirrors", "Mirrors", true, mirrorsPage},
		{"/mirrors/pause", "Mirrors", true, pausePage},
		{"/mirrors/resume", "Mirrors", true, resumePage},
		{"/config", "Config", true, configPage},
		{"/doctor", "Doctor", true, doctorPage},
		{"/users", "Security", true, securityTab("Users", usersPage)},
		{"/acls", "Security", true, securityTab("ACLs", aclsPage)},
		{"/quotas", "Security", true, securityTab("Quotas", quotasPage)},
		{"/tokens", "Security", true, securityTab("Tokens", tokensPage)},
		{"/jump", "Jump to", false, jumpPage},
	}, schemaRoutes()...)
}

// NewPagesHandler serves the web console and leaves all other paths to next.
func NewPagesHandler(o PageOptions, next http.Handler) http.Handler {
	s := &site{PageOptions: o, sessions: newSessions(), tails: &fairshare.Slots{Limit: maxTails}}
	s.scans, s.exports = make(chan struct{}, maxScans), make(chan struct{}, maxExports)
	s.submissions.known = map[submissionKey]*submission{}
	all := s.endpoints()
	all["/"] = next.ServeHTTP
	return all.mux()
}

func (s *site) endpoints() endpoints {
	all := endpoints{
		"GET /assets/{file}": page.AssetsHandler().ServeHTTP,
		"POST /logout":       s.handler(route{section: "Log out", show: logOut}),
	}
	for _, rt := range routes() {
		if rt.path == "/" {
			rt.path = "/{$}"
		}
		all["GET "+rt.path], all["POST "+rt.path] = s.handler(rt), s.handler(rt)
	}
	for _, rt := range signOnRoutes() {
		if s.SignOn {
			all["GET "+rt.path] = s.handler(rt)
		}
	}
	return all
}

func (s *site) secured() bool { return s.Authenticator != nil }

func (s *site) handler(rt route) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", contentPolicy)
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Referrer-Policy", "same-origin")
		w.Header().Set("Cache-Control", "no-store")
		v := &request{
			Page:    &page.Page{URL: r.URL, Status: http.StatusOK, Section: rt.section, Title: rt.section},
			Backend: s.Backend(), site: s, host: remoteHost(r),
		}
		defer v.form.Release() // also after a panic
		defer v.bindHTTP(w, r)()
		if err := v.admit(rt); err != nil {
			v.respond(err)
			return
		}
		preauth.AdmitRequest(r.Context())
		if v.posted() {
			var end func()
			r, end = detachFromClient(r)
			defer end()
		}
		v.auth.serve(w, r, func(w http.ResponseWriter, r *http.Request) {
			defer v.bindHTTP(w, r)()
			v.serve(rt)
		}, authEndResponder{v.respondSessionEnded, isTail})
	}
}

// bindHTTP sets the HTTP request and the response writer, and starts the page's timeout.
func (v *request) bindHTTP(w http.ResponseWriter, r *http.Request) (cancel context.CancelFunc) {
	v.w, v.r = w, r
	v.ctx, cancel = context.WithTimeout(r.Context(), pageTimeout)
	return cancel
}

// serve responds to an authenticated user.
func (v *request) serve(rt route) {
	if v.ExportFormat() != "" {
		select {
		case v.site.exports <- struct{}{}:
			defer func() { <-v.site.exports }()
		case <-v.ctx.Done():
			v.respond(httpErrorf(http.StatusTooManyRequests, "This broker has reached its limit of %d concurrent exports.",
				maxExports))
			return
		}
	}
	v.respond(servePage(v, rt))
}

// respond writes the response, with the error if there is one.
func (v *request) respond(err error) {
	v.form.Release() // a browser that does not read must not keep the memory
	switch {
	case errors.Is(err, errStreamed):
	case v.redirect != "":
		http.Redirect(v.w, v.r, v.redirect, http.StatusSeeOther)
	default:
		if !errors.Is(err, errLoginRequired) {
			v.fail(err)
		}
		v.Live = v.Live && v.Status == http.StatusOK
		_ = http.NewResponseController(v.w).SetWriteDeadline(time.Now().Add(writeTimeout))
		v.Write(v.w)
	}
}

// respondSessionEnded discards the page, and responds that the session has ended. The redirect of
// an action that has succeeded is kept, because users may revoke themselves.
func (v *request) respondSessionEnded(w http.ResponseWriter, r *http.Request, status int, _ string) {
	v.w, v.r, v.Page = w, r, &page.Page{URL: r.URL, Title: loginTitle}
	v.respond(httpErrorf(status, "Your session has ended. A change that was in progress may have taken effect."))
}

// mayDescribeCluster reports whether the user may describe the cluster.
func (v *request) mayDescribeCluster() bool {
	return v.may(acl.Describe, acl.Cluster, acl.ClusterResourceName)
}

func (v *request) mayAlterCluster() bool {
	return v.may(acl.Alter, acl.Cluster, acl.ClusterResourceName)
}

func (v *request) requireAlterCluster() error {
	return v.require(acl.Alter, acl.Cluster, acl.ClusterResourceName)
}

func servePage(v *request, rt route) (err error) {
	v.Menu, v.Cluster = menu(v), v.Name
	v.showSuccessMessage(time.Now()) // the action may have removed the user's access to this page
	if rt.cluster && !v.mayDescribeCluster() {
		if v.URL.Path == "/" {
			v.redirect = "/topics"
			return nil
		}
		return v.require(acl.Describe, acl.Cluster, acl.ClusterResourceName)
	}
	if v.posted() && !v.featureAllowed(v.site.Write) {
		return httpErrorf(http.StatusForbidden, readOnly)
	}
	if v.posted() {
		end, err := v.beginSubmission()
		defer end()
		if err != nil || v.redirect != "" {
			return err
		}
	}
	v.Serial = v.site.submissions.nextSerial()
	if v.view, err = v.Model.View(v.ctx); err != nil {
		return err
	}
	v.Measured, v.MeasuredBy, v.Version, v.Live = v.view.At, v.ID, localBrokerVersion(v), !v.posted() && autoRefreshes(v.URL.Path)
	if old := time.Since(v.view.At); old > staleView {
		v.AddNote(page.ToneInfo, fmt.Sprintf("Health, sizes and lag were measured %v ago. Reload for newer values.", old.Round(time.Second)))
	}
	defer warnOfUnavailableBrokers(v)
	if v.client, err = v.connect(); err != nil {
		return err
	}
	defer v.client.Close()
	v.admin = kadm.NewClient(v.client)
	if err = rt.show(v); err == nil && v.posted() && v.redirect == "" && v.Status == http.StatusOK {
		return cmp.Or(v.cannotApply,
			httpErrorf(http.StatusConflict, "Nothing was changed: this action is not currently available."))
	}
	return err
}
