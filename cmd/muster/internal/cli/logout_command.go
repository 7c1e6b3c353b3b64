package cli

import (
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

// logoutCommand declares "muster logout", which ends the current login's session on the server and then deletes the
// stored login.
func logoutCommand() command {
	return command{
		use:     "logout",
		short:   "Log out, and delete the stored login",
		access:  offline,
		example: "  muster logout",
		run: func(s *session) error {
			all, name, err := namedContext(s)
			if err != nil {
				return err
			}

			at := all.Contexts[name]
			cl, err := s.newClient(client.Config{URL: at.root(), JWT: at.Token})
			if err != nil {
				return err
			}

			err = cl.DeleteSession(s.ctx, "current")
			if err != nil && model.CodeOf(err) != model.Unauthenticated { // the session has ended already
				return err
			}

			return updateContexts(s.env, func(all *contexts) error {
				if all.Contexts[name].Token == at.Token { // keep a newer login with the same name
					all.remove(name)
				}

				return nil
			})
		},
	}
}
