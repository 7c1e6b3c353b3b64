package api

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// This file follows OWASP's Forgot Password Cheat Sheet.

const (
	maxPendingResets = 32              // requests for a link that one node handles concurrently
	resetTimeout     = 2 * time.Minute // for sending the links of one request
)

// resetLinkText is the email with a link. Its arguments are the username, the server, the link's life in minutes, and
// the token.
const resetLinkText = `Somebody, probably you, asked to reset the password of the account %[1]s at %[2]s.

To choose a new password, open this link within %.0[3]f minutes. It works once.

  %[2]s/reset-password#token=%[4]s

If it was not you, do nothing: your password stays the same.
`

// resetDoneText is the email that follows a reset. Its arguments are the username and the server.
const resetDoneText = `The password of the account %s at %s was reset, and all of its sessions have ended.

If it was not you, someone else can read your email. Secure your mailbox, and then reset the password again.
`

func errNoPasswordReset() error {
	return model.Errorf(model.Forbidden,
		"this server doesn't reset passwords by email: ask a cluster administrator for a new password")
}

// resetLink is an email that waits to be sent.
type resetLink struct {
	user  *model.UserRow
	token string
}

// requestPasswordReset emails a link to each account that matches the request. Every request makes one commit, and none
// waits for the mail server, so that neither the response nor its timing reveals whether an account exists.
func requestPasswordReset(c *call, _ *state.View, _ scope, doc spec.ForgottenPassword) (any, error) {
	if !c.srv.cfg.Login.canResetPasswords() {
		return nil, errNoPasswordReset()
	}

	nameOrEmail := strings.TrimSpace(doc.Account)
	if nameOrEmail == "" {
		return nil, model.Errorf(model.Invalid, "account: specify your username or your email address")
	}

	if err := limitAddress(c); err != nil {
		return nil, err
	}

	server := c.srv
	select {
	case server.mailSlots <- struct{}{}:
	default:
		return nil, model.Errorf(model.Unavailable, "too many password resets are in progress: try again in a minute")
	}

	var links []resetLink
	err := server.cfg.Store.Update(c.req.Context(), func(tx *state.Tx) (err error) {
		links, err = createResetLinks(c, tx, nameOrEmail)
		return err
	})
	if err != nil {
		<-server.mailSlots
		return nil, err
	}

	go func() {
		defer func() { <-server.mailSlots }()
		server.cfg.Store.Local().Guard().Run(func() { server.sendResetLinks(links) })
	}()

	return done{true}, nil
}

// createResetLinks creates the links for a request, and its audit record.
func createResetLinks(c *call, tx *state.Tx, nameOrEmail string) (links []resetLink, err error) {
	tx.SetActor("password reset")

	// The search reads all users, and must not conflict with a change of any of them.
	var names []string
	for _, user := range account.ResettableUsers(tx.Untracked(), nameOrEmail) {
		token, err := account.BeginPasswordReset(tx, user)
		if err != nil {
			return nil, err
		}

		if token != "" {
			links = append(links, resetLink{user, token})
			names = append(names, user.Username)
		}
	}

	// The request's own text is not recorded, because people type passwords into the wrong field.
	message := "asked for a password reset, and no link was created"
	if len(names) > 0 {
		message = "asked to reset the password of " + strings.Join(names, ", ")
	}

	return links, notify.Audit(tx, "", c.recordWithMessage(scope{}, "account/password", message))
}

// sendResetLinks emails links. The response has already been sent, so it only logs its errors.
func (s *Server) sendResetLinks(links []resetLink) {
	ctx, cancel := context.WithTimeout(context.Background(), resetTimeout)
	defer cancel()

	login := s.cfg.Login
	for _, link := range links {
		text := fmt.Sprintf(resetLinkText,
			link.user.Username, login.webURL(), account.PasswordResetLife.Minutes(), link.token)
		if err := login.Mail.Send(ctx, link.user.Email, "Reset your password for Muster", text); err != nil {
			s.cfg.Log.Error("the link for a password reset was not sent", "user", link.user.Username, "error", err)
		}
	}
}

// resetPassword replaces the password of a token's account. It starts no session, so the user must still log in with
// their second factor.
func resetPassword(c *call, _ *state.View, _ scope, doc spec.PasswordReset) (any, error) {
	login := c.srv.cfg.Login
	if !login.canResetPasswords() {
		return nil, errNoPasswordReset()
	}

	if err := ValidatePassword(doc.Password); err != nil {
		return nil, err
	}

	// Hashing is expensive, so a stranger must not get that far.
	if err := checkResetToken(c, doc.Token); err != nil {
		return nil, err
	}

	hash, err := c.srv.passwords.Hash(c.req.Context(), c.address, doc.Password)
	if err != nil {
		return nil, rateLimitError(err)
	}

	var user *model.UserRow
	err = c.srv.cfg.Store.Update(c.req.Context(), func(tx *state.Tx) (err error) {
		tx.SetActor("password reset")
		user, err = account.ResetPassword(tx, doc.Token, hash)
		if err != nil {
			return err
		}

		message := "reset the password of " + user.Username + " with a link from an email"
		return notify.Audit(tx, "", c.recordWithMessage(scope{}, "users/"+user.Username, message))
	})
	if err != nil {
		return nil, err
	}

	// An intruder must not be able to suppress the notice by disconnecting.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.req.Context()), alertTimeout)
	defer cancel()

	text := fmt.Sprintf(resetDoneText, user.Username, login.webURL())
	if err := login.Mail.Send(ctx, user.Email, "Your password for Muster was reset", text); err != nil {
		c.srv.cfg.Log.Error("the notice of a password reset was not sent", "user", user.Username, "error", err)
	}

	return account.MemberDoc(user), nil
}

// checkResetToken returns a NotFound error unless a token is valid. A wrong token counts as a failed attempt from the
// client's address.
func checkResetToken(c *call, token string) error {
	attempt, err := c.srv.guard.BeginAddressAttempt(c.req.Context(), c.address)
	if err != nil {
		return rateLimitError(err)
	}
	defer attempt.Cancel()

	view, err := c.srv.cfg.Store.View(c.req.Context())
	if err != nil {
		return err
	}

	if _, err := account.UserOfPasswordReset(view, token); err != nil {
		attempt.Done(false)
		return err
	}

	return nil
}
