package api

import (
	"fmt"
	"net/mail"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

// register stores a self-registration and emails the token that confirms it. To avoid revealing which usernames exist,
// the response and its timing are the same if the name is taken. Only the email says so.
func register(c *call, _ *state.View, _ scope) (any, error) {
	if !c.srv.cfg.Login.Register {
		return nil, model.Errorf(model.Forbidden,
			"registration is disabled on this server: ask its administrator for an account")
	}

	if err := limitAddress(c); err != nil {
		return nil, err
	}

	doc, err := model.Decode[spec.UserAccount](c.body)
	if err != nil {
		return nil, err
	}

	if err := ValidatePassword(doc.Password); err != nil {
		return nil, err
	}

	if !isInternetAddress(doc.Email) {
		return nil, model.Errorf(model.Invalid, "email: specify an address like anna@example.org")
	}

	hash, err := c.srv.passwords.Hash(c.req.Context(), c.address, doc.Password)
	if err != nil {
		return nil, rateLimitError(err)
	}

	user := model.User{Username: doc.Username, Fullname: doc.Fullname, Email: doc.Email}
	var token string
	var isTaken bool
	err = c.srv.cfg.Store.Update(c.req.Context(), func(tx *state.Tx) error {
		tx.SetActor("registration")
		var err error
		token, err = account.Register(tx, user, hash, limits.Network(c.address))

		// Register does not look at existing users, so it does the same work whether or not the name is taken.
		_, lookupErr := account.UserByName(tx, doc.Username)
		isTaken = lookupErr == nil
		if err != nil {
			return err
		}

		if err := countRegistrationMail(c, tx, doc.Email); err != nil {
			return err
		}

		// The empty organization id selects the cluster's audit log.
		return notify.Audit(tx, "", c.record(scope{}, "users/"+doc.Username))
	})
	if err != nil {
		return nil, err
	}

	return done{true}, sendToken(c, user, token, isTaken)
}

// isInternetAddress reports whether text is a bare email address whose domain has a dot and no brackets. That excludes
// the obviously local ones, such as root@localhost. Only the mail server knows which other domains are internal.
func isInternetAddress(text string) bool {
	address, err := mail.ParseAddress(text)
	if err != nil || address.Address != text {
		return false
	}

	domain := text[strings.LastIndex(text, "@")+1:]
	return strings.Contains(domain, ".") && !strings.HasPrefix(domain, "[")
}

// countRegistrationMail returns an Unavailable error if strangers have caused too much email today.
func countRegistrationMail(c *call, tx *state.Tx, recipient string) error {
	if c.srv.cfg.Login.Mail == nil {
		return nil
	}

	ok, err := notify.CountUnsolicited(tx, limits.Network(c.address), recipient)
	if err != nil || ok {
		return err
	}

	refusal := model.Errorf(model.Unavailable, "too many confirmation emails were requested today: "+
		"use one that you have already received, or try again tomorrow")
	refusal.RetryAfter = time.Hour
	return refusal
}

// sendToken emails the token that confirms a registration, or logs it if there is no mailer. If the username is taken,
// the email says that instead. Anyone can register any address, so the email has no text from the request.
func sendToken(c *call, user model.User, token string, taken bool) error {
	login := c.srv.cfg.Login
	if login.Mail == nil {
		if !taken {
			c.srv.cfg.Log.Warn("a registration waits for its confirmation; there is no mail server to send its token by",
				"username", user.Username, "token", token)
		}

		return nil
	}

	text := "Somebody, probably you, asked for a Muster account" + atURL(login.webURL()) + ".\n\n"
	if taken {
		text += "The name that you chose is taken already: log in if it is yours, or register under another one.\n"
	} else {
		text += confirmationSteps(login, token) + "If it was not you, do nothing: there will be no such account.\n"
	}

	if err := login.Mail.Send(c.req.Context(), user.Email, "Your Muster account", text); err != nil {
		c.srv.cfg.Log.Error("the mail of a registration was not sent", "error", err)
		return model.Errorf(model.Unavailable, "the mail with the confirmation could not be sent: try again later")
	}

	return nil
}

// confirmationSteps returns the paragraphs of an email that explain how to confirm a registration.
func confirmationSteps(login Login, token string) string {
	steps := fmt.Sprintf("To confirm it within %.0f hours, ", account.RegistrationLife.Hours())
	if login.PublicURL != "" {
		steps += "open this link:\n\n  " + login.webURL() + "/confirm#token=" + token + "\n\nOr "
	}

	return steps + "run \"muster account confirm\" and type this token:\n\n  " + token + "\n\n"
}

func atURL(url string) string {
	if url == "" {
		return ""
	}

	return " at " + url
}

// confirmAccount creates the account for a registration token. A wrong token counts as a failed attempt from the
// client's address, which slows down guessing.
func confirmAccount(c *call, _ *state.View, _ scope, doc spec.Confirmation) (any, error) {
	attempt, err := c.srv.guard.BeginAddressAttempt(c.req.Context(), c.address)
	if err != nil {
		return nil, rateLimitError(err)
	}
	defer attempt.Cancel()

	var user *model.UserRow
	err = c.srv.cfg.Store.Update(c.req.Context(), func(tx *state.Tx) error {
		tx.SetActor("registration")
		var err error
		user, err = account.ConfirmRegistration(tx, doc.Token)
		if err != nil {
			return err
		}

		// The empty organization id selects the cluster's audit log.
		return notify.Audit(tx, "", c.record(scope{}, "users/"+user.Username))
	})
	if model.CodeOf(err) == model.NotFound {
		attempt.Done(false)
	}

	if err != nil {
		return nil, err
	}

	return account.MemberDoc(user), nil
}

// limitAddress rate-limits requests that need no login but are expensive, by counting each as a failed attempt from the
// client's address.
func limitAddress(c *call) error {
	a, err := c.srv.guard.BeginAddressAttempt(c.req.Context(), c.address)
	if err != nil {
		return rateLimitError(err)
	}

	a.Done(false)
	return nil
}
