package api

import (
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// clusterEndpoints returns the endpoints with which cluster administrators manage nodes, join tokens and keys. They
// authenticate against this node's state, so they also work while there is no leader.
func clusterEndpoints() map[string]endpoint {
	admin := func(
		body bodyKind,
		secrets secrecy,
		audit auditing,
		f func(c *call, _ *state.View, cl Cluster) (any, error),
	) endpoint {
		return endpoint{
			clusterAdmin: true,
			local:        true,
			body:         body,
			secrets:      secrets,
			audit:        audit,
			run: func(c *call, view *state.View, _ scope) (any, error) {
				if c.srv.cfg.Cluster == nil {
					return nil, notImplemented(c.route)
				}

				return f(c, view, c.srv.cfg.Cluster)
			},
		}
	}

	return map[string]endpoint{
		"cluster.show": admin(noBody, noSecrets, unaudited, func(c *call, _ *state.View, cl Cluster) (any, error) {
			return cl.Status(c.req.Context())
		}),
		"cluster.token": admin(smallBody, holdsSecrets, auditedAfter, withBody(joinToken)),
		"cluster.tokens.list": admin(noBody, noSecrets, unaudited, func(c *call, _ *state.View, cl Cluster) (any, error) {
			tokens, err := cl.Tokens(c.req.Context())
			return list(tokens), err
		}),
		"cluster.tokens.delete": admin(noBody, noSecrets, auditedAfter,
			func(c *call, _ *state.View, cl Cluster) (any, error) {
				return done{true}, cl.RevokeToken(c.req.Context(), c.params["id"])
			}),
		"cluster.transfer": admin(smallBody, noSecrets, auditedAfter,
			withBody(func(c *call, _ *state.View, cl Cluster, doc spec.LeaderRequest) (any, error) {
				return done{true}, cl.Transfer(c.req.Context(), doc.To)
			})),
		"cluster.rotate": admin(noBody, noSecrets, auditedAfter, func(c *call, _ *state.View, cl Cluster) (any, error) {
			return done{true}, cl.RotateGossipKey(c.req.Context())
		}),
		"cluster.key.rotate": admin(noBody, noSecrets, auditedAfter, func(c *call, _ *state.View, cl Cluster) (any, error) {
			if c.flag("ca", false) {
				return done{true}, cl.RotateCA(c.req.Context())
			}

			return done{true}, cl.RotateClusterKey(c.req.Context())
		}),
		"cluster.time.reset": admin(noBody, noSecrets, auditedAfter, func(c *call, _ *state.View, cl Cluster) (any, error) {
			return done{true}, cl.ResetTime(c.req.Context())
		}),
		"cluster.finalize": admin(noBody, noSecrets, auditedAfter, func(c *call, _ *state.View, cl Cluster) (any, error) {
			return cl.Finalize(c.req.Context())
		}),
		// The audit record is written first, because this node cannot write after it has left.
		"cluster.leave": admin(noBody, noSecrets, auditsItself, func(c *call, _ *state.View, cl Cluster) (any, error) {
			if err := auditSeparately(c.req.Context(), c); err != nil {
				return nil, err
			}

			return done{true}, cl.Leave(c.req.Context(), c.flag("force", false))
		}),
		"cluster.remove": admin(noBody, noSecrets, auditedAfter, func(c *call, _ *state.View, cl Cluster) (any, error) {
			return done{true}, cl.Remove(c.req.Context(), c.params["name"], c.flag("force", false))
		}),
		"cluster.loglevel.list": admin(noBody, noSecrets, unaudited, func(c *call, _ *state.View, cl Cluster) (any, error) {
			return list(cl.LogLevels(c.req.Context())), nil
		}),
		"cluster.loglevel.set": admin(smallBody, noSecrets, auditsItself, withBody(setLogLevel)),
		"cluster.debug.bundle": admin(noBody, noSecrets, auditsItself, saveBundle),
		"cluster.join":         admin(smallBody, noSecrets, auditsItself, withBody(joinCluster)),
	}
}

// joinToken creates a token with which nodes join the cluster.
func joinToken(c *call, _ *state.View, cl Cluster, doc spec.JoinTokenRequest) (any, error) {
	life, err := tokenLife(doc.Expires, time.Hour)
	if err != nil {
		return nil, err
	}

	uses := 1
	if doc.Uses != nil {
		uses = *doc.Uses
	}

	if uses < 0 || uses > maxTokenUses {
		return nil, model.Errorf(model.Invalid, "uses: specify a number up to %d, 0 for any number of nodes", maxTokenUses)
	}

	return cl.Token(c.req.Context(), life, uses)
}

// joinCluster makes this node a member of another cluster.
func joinCluster(c *call, _ *state.View, cl Cluster, doc spec.JoinRequest) (any, error) {
	if doc.Address == "" || doc.Token == "" {
		return nil, model.Errorf(model.Invalid, "specify the address of a member and a join token")
	}

	if err := auditSeparately(c.req.Context(), c); err != nil {
		return nil, err
	}

	return done{true}, cl.Join(c.req.Context(), doc.Address, doc.Token)
}
