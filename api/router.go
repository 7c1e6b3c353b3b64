package api

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/gin-gonic/gin"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// newRouter returns the Gin engine that serves the health checks and every route of api/spec. It is the one place that
// lists the stages of a request, in the order in which they run.
func (s *Server) newRouter() *gin.Engine {
	engine := newEngine()

	// The health checks are registered before the middleware, so they need no login and are not logged.
	engine.GET("/livez", serveLiveness)
	engine.GET("/readyz", s.serveReadiness)
	engine.GET("/leaderz", s.serveLeadership)

	// These stages also run for paths that have no route.
	engine.Use(
		callMiddleware,
		requestIDMiddleware,
		securityHeadersMiddleware,
		s.corsMiddleware,
		loggingMiddleware,
		responseMiddleware,
		recoveryMiddleware,
	)
	engine.NoRoute(handleNoRoute)

	registerRoutes(engine.Group(s.cfg.Root), func(route *routePattern) gin.HandlersChain {
		return gin.HandlersChain{
			routeMiddleware(route),
			deadlineMiddleware,
			s.crossOriginMiddleware,
			parameterMiddleware,
			s.authenticationMiddleware,
			admissionMiddleware,
			scopeMiddleware,
			handleEndpoint,
		}
	})

	return engine
}

// newEngine returns a Gin engine that never redirects, because ComodIT's published client does not follow redirects
// (contract section 1.1).
func newEngine() *gin.Engine {
	gin.SetMode(gin.ReleaseMode)
	engine := gin.New()
	engine.RedirectTrailingSlash = false
	engine.RedirectFixedPath = false

	// Gin's Allow header would be unsorted and would list HEAD, so findEndpoint reports status 405 instead.
	engine.HandleMethodNotAllowed = false
	return engine
}

// serveHTTP creates the request's call and passes the request to Gin with a normalized path. The call keeps the request
// as the client sent it.
//
// Gin compares paths byte by byte, but clients may double slashes, add a trailing slash, or escape any character. A
// path that cannot be normalized is passed on as it is: it is a health check, or handleNoRoute explains what is wrong
// with it.
func (s *Server) serveHTTP(w http.ResponseWriter, r *http.Request) {
	c := s.newCall(r)
	routed := r.WithContext(c.conn)
	if segments, err := splitPath(s.cfg.Root, r.URL); err == nil {
		c.segments = segments
		routed.URL = &url.URL{Path: routingPath(s.cfg.Root, segments)}
	}

	s.router.ServeHTTP(w, routed)
}

// maxPath is the size limit of an escaped path in bytes. It fits a few names of 255 bytes and one file path, even if
// every byte is escaped.
const maxPath = 16 << 10

// splitPath returns the decoded segments of a URL's path below root. It returns NotFound for a path outside of root,
// and Invalid for a path that is too long, badly escaped or not UTF-8.
func splitPath(root string, u *url.URL) ([]string, error) {
	rest, ok := strings.CutPrefix(u.EscapedPath(), root)
	if !ok || (rest != "" && rest[0] != '/') {
		return nil, model.Errorf(model.NotFound, "there is nothing at this path: the API is below %s", root)
	}

	if len(rest) > maxPath {
		return nil, &statusError{
			http.StatusRequestURITooLong,
			model.Errorf(model.Invalid, "the path has %d bytes, and the limit is %d", len(rest), maxPath),
		}
	}

	segments, err := spec.SplitPath(rest)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the path is not percent-encoded correctly: %s", err)
	}

	for _, segment := range segments {
		if !utf8.ValidString(segment) {
			return nil, model.Errorf(model.Invalid, "the path is not UTF-8: %q has a byte that starts no character", segment)
		}
	}

	return segments, nil
}

// routingPath returns the path by which Gin chooses a route. Each segment is escaped again, so that a slash inside a
// name does not start a new segment.
func routingPath(root string, segments []string) string {
	var path strings.Builder
	path.Grow(128)
	path.WriteString(root)
	for _, segment := range segments {
		path.WriteByte('/')
		path.WriteString(url.PathEscape(segment))
	}

	return path.String()
}

// routePattern is a route of the table with its pattern translated for Gin.
type routePattern struct {
	spec.Route
	ginPath string
	params  []pathParam
}

// pathParam is a parameter in a route's pattern.
type pathParam struct {
	name     string
	position int  // index among the path's segments
	catchAll bool // it also takes all later segments
}

// newRoutePattern translates a pattern like /users/{name}/files/{file...} to /users/:p1/files/*p3. Gin requires routes
// with a common prefix to name their parameters alike, which the table does not, so they are named by position.
func newRoutePattern(route spec.Route) *routePattern {
	pattern := &routePattern{Route: route}
	segments := strings.FieldsFunc(route.Pattern, func(r rune) bool { return r == '/' })
	for i, segment := range segments {
		name, isParam := strings.CutPrefix(segment, "{")
		if !isParam {
			continue
		}

		name, catchAll := strings.CutSuffix(strings.TrimSuffix(name, "}"), "...")
		pattern.params = append(pattern.params, pathParam{name: name, position: i, catchAll: catchAll})
		segments[i] = ":p" + strconv.Itoa(i)
		if catchAll {
			segments[i] = "*p" + strconv.Itoa(i)
		}
	}

	pattern.ginPath = "/" + strings.Join(segments, "/")
	return pattern
}

// paramValues returns the parameters of a path that matches the pattern, by their names in the table. The values come
// from the decoded segments, because Gin's own decoding would turn "+" into a space.
func (p *routePattern) paramValues(segments []string) map[string]string {
	values := make(map[string]string, len(p.params))
	for _, param := range p.params {
		if param.catchAll {
			values[param.name] = strings.Join(segments[param.position:], "/")
		} else {
			values[param.name] = segments[param.position]
		}
	}

	return values
}

// registerRoutes registers every route of the table with the handlers that chain returns for it. GET routes also serve
// HEAD.
func registerRoutes(router gin.IRoutes, chain func(*routePattern) gin.HandlersChain) {
	registered := map[string]bool{}
	for _, route := range spec.Routes() {
		pattern := newRoutePattern(route)

		// A rename differs from its update only in a trailing slash, which is ignored. The update comes first in the table
		// and serves both.
		key := route.Method + " " + pattern.ginPath
		if registered[key] {
			continue
		}

		registered[key] = true
		handlers := chain(pattern)
		router.Handle(route.Method, pattern.ginPath, handlers...)
		if route.Method == http.MethodGet {
			router.Handle(http.MethodHead, pattern.ginPath, handlers...)
		}
	}
}

// FindRoute returns the route that serves a method and a path, and the values of the path's parameters. segments is the
// path below the API's root, as spec.SplitPath returns it. FindRoute is safe for concurrent use.
func FindRoute(method string, segments []string) (route spec.Route, params map[string]string, ok bool) {
	var found routeRecorder
	request := &http.Request{Method: method, URL: &url.URL{Path: routingPath("", segments)}}
	lookupEngine().ServeHTTP(&found, request.WithContext(context.WithValue(context.Background(), recorderKey{}, &found)))
	if found.pattern == nil {
		return spec.Route{}, nil, false
	}

	return found.pattern.Route, found.pattern.paramValues(segments), true
}

// lookupEngine returns the engine behind FindRoute. Gin cannot look up a route without serving it, so this engine has
// the same routes as a server, with handlers that only record which route was chosen.
var lookupEngine = sync.OnceValue(func() *gin.Engine {
	engine := newEngine()
	registerRoutes(engine, func(pattern *routePattern) gin.HandlersChain {
		return gin.HandlersChain{func(g *gin.Context) {
			g.Request.Context().Value(recorderKey{}).(*routeRecorder).pattern = pattern
		}}
	})

	return engine
})

// recorderKey is the context key of a lookup's routeRecorder.
type recorderKey struct{}

// routeRecorder receives the result of a lookup. As an http.ResponseWriter it discards the response.
type routeRecorder struct{ pattern *routePattern }

// Header implements http.ResponseWriter.
func (*routeRecorder) Header() http.Header { return http.Header{} }

// Write implements http.ResponseWriter.
func (*routeRecorder) Write(p []byte) (int, error) { return len(p), nil }

// WriteHeader implements http.ResponseWriter.
func (*routeRecorder) WriteHeader(int) {}

// allowedMethods returns the sorted methods that have a route for a path. HEAD is implied by GET and not listed.
func allowedMethods(segments []string) []string {
	var allowed []string
	for _, method := range []string{http.MethodDelete, http.MethodGet, http.MethodPost, http.MethodPut} {
		if _, _, ok := FindRoute(method, segments); ok {
			allowed = append(allowed, method)
		}
	}

	return allowed
}

// findEndpoint routes a call that Gin has not routed: a stored request, or a request without a route. It returns the
// errors of splitPath, NotFound for an unknown path, and status 405 for a method that the path does not support.
func findEndpoint(c *call) error {
	segments, err := splitPath(c.srv.cfg.Root, c.req.URL)
	if err != nil {
		return err
	}

	if route, params, ok := FindRoute(c.req.Method, segments); ok {
		c.segments = segments
		return bindRoute(c, route, params)
	}

	allowed := strings.Join(allowedMethods(segments), ", ")
	if allowed == "" {
		return errNoRoute(c)
	}

	c.header.Set("Allow", allowed)
	return &statusError{
		http.StatusMethodNotAllowed,
		model.Errorf(model.Invalid, "the method %s is not allowed here: use %s", c.req.Method, allowed),
	}
}

func errNoRoute(c *call) error {
	return model.Errorf(model.NotFound, "the API has nothing at %s", c.req.URL.Path)
}

// bindRoute stores a route, its endpoint and its parameters in the call. It returns Invalid for a badly escaped query.
func bindRoute(c *call, route spec.Route, params map[string]string) error {
	c.route = route
	c.endpoint = c.srv.endpoints[route.Name].forRequest()
	c.params = params

	var err error
	if c.query, err = url.ParseQuery(c.req.URL.RawQuery); err != nil {
		return model.Errorf(model.Invalid, "the query is not percent-encoded correctly: %s", err)
	}

	return nil
}

// handleNoRoute fails a request that has no route, with an error that says why.
func handleNoRoute(g *gin.Context) {
	c := callFrom(g)
	if err := findEndpoint(c); err != nil {
		abort(g, err)
		return
	}

	abort(g, errNoRoute(c))
}
