package hub

import (
	"fmt"
)

// Classes of methods.
const (
	classConnection = 10
	classChannel    = 20
	classExchange   = 40
	classQueue      = 50
	classBasic      = 60
	classConfirm    = 85
)

// methodID contains the class and the method.
type methodID uint32

func (m methodID) class() uint16  { return uint16(m >> 16) }
func (m methodID) method() uint16 { return uint16(m) }

// The supported methods.
const (
	connectionStart   methodID = classConnection<<16 | 10
	connectionStartOK methodID = classConnection<<16 | 11
	connectionTune    methodID = classConnection<<16 | 30
	connectionTuneOK  methodID = classConnection<<16 | 31
	connectionOpen    methodID = classConnection<<16 | 40
	connectionOpenOK  methodID = classConnection<<16 | 41
	connectionClose   methodID = classConnection<<16 | 50
	connectionCloseOK methodID = classConnection<<16 | 51
	channelOpen       methodID = classChannel<<16 | 10
	channelOpenOK     methodID = classChannel<<16 | 11
	channelClose      methodID = classChannel<<16 | 40
	channelCloseOK    methodID = classChannel<<16 | 41
	exchangeDeclare   methodID = classExchange<<16 | 10
	exchangeDeclareOK methodID = classExchange<<16 | 11
	queueDeclare      methodID = classQueue<<16 | 10
	queueDeclareOK    methodID = classQueue<<16 | 11
	queueBind         methodID = classQueue<<16 | 20
	queueBindOK       methodID = classQueue<<16 | 21
	queueDelete       methodID = classQueue<<16 | 40
	queueDeleteOK     methodID = classQueue<<16 | 41
	basicQos          methodID = classBasic<<16 | 10
	basicQosOK        methodID = classBasic<<16 | 11
	basicConsume      methodID = classBasic<<16 | 20
	basicConsumeOK    methodID = classBasic<<16 | 21
	basicCancel       methodID = classBasic<<16 | 30
	basicCancelOK     methodID = classBasic<<16 | 31
	basicPublish      methodID = classBasic<<16 | 40
	basicReturn       methodID = classBasic<<16 | 50
	basicDeliver      methodID = classBasic<<16 | 60
	basicAck          methodID = classBasic<<16 | 80
	basicNack         methodID = classBasic<<16 | 120
	confirmSelect     methodID = classConfirm<<16 | 10
	confirmSelectOK   methodID = classConfirm<<16 | 11
)

func (m methodID) begin() *encoder { return method(m.class(), m.method()) }

// Reply codes (AMQP 0-9-1, section 1.1). See amqpError.isChannelError.
const (
	codeNoRoute            = 312
	codeForced             = 320
	codeAccessRefused      = 403
	codeNotFound           = 404
	codeResourceLocked     = 405
	codePreconditionFailed = 406
	codeFrameError         = 501
	codeSyntaxError        = 502
	codeCommandInvalid     = 503
	codeChannelError       = 504
	codeUnexpectedFrame    = 505
	codeResourceError      = 506
	codeNotAllowed         = 530
	codeNotImplemented     = 540
)

// codeName returns the name that the AMQP specification defines for a reply code. By convention, the text of an error
// starts with that name.
func codeName(code uint16) string {
	return map[uint16]string{
		codeForced:             "CONNECTION_FORCED",
		codeAccessRefused:      "ACCESS_REFUSED",
		codeNotFound:           "NOT_FOUND",
		codeResourceLocked:     "RESOURCE_LOCKED",
		codePreconditionFailed: "PRECONDITION_FAILED",
		codeFrameError:         "FRAME_ERROR",
		codeSyntaxError:        "SYNTAX_ERROR",
		codeCommandInvalid:     "COMMAND_INVALID",
		codeChannelError:       "CHANNEL_ERROR",
		codeUnexpectedFrame:    "UNEXPECTED_FRAME",
		codeResourceError:      "RESOURCE_ERROR",
		codeNotAllowed:         "NOT_ALLOWED",
		codeNotImplemented:     "NOT_IMPLEMENTED",
	}[code]
}

// amqpError is an error that is sent to the peer with channel.close or connection.close.
type amqpError struct {
	code uint16
	text string
}

func (e *amqpError) Error() string { return codeName(e.code) + " - " + e.text }

// isChannelError reports whether the error closes only the channel.
func (e *amqpError) isChannelError() bool {
	return e.code < 500 && e.code != codeForced
}

func amqpErrorf(code uint16, format string, args ...any) *amqpError {
	return &amqpError{code: code, text: fmt.Sprintf(format, args...)}
}

// Arguments of methods.
type (
	exchangeDeclareArgs struct {
		name, kind string
		durable    bool
		hasOptions bool // passive, auto-delete, internal or no-wait
		args       table
	}
	queueDeclareArgs struct {
		name                                            string
		passive, durable, exclusive, autoDelete, noWait bool
		args                                            table
	}
	bindArgs struct {
		queue, exchange, key string
		noWait               bool
		args                 table
	}
	consumeArgs struct {
		queue, tag string
		noAck      bool
		hasOptions bool // no-local, exclusive or no-wait
		args       table
	}
	publishArgs struct {
		exchange, key        string
		mandatory, immediate bool
	}
)

func (d *decoder) exchangeDeclare() (a exchangeDeclareArgs) {
	d.short()
	a.name = d.shortstr()
	a.kind = d.shortstr()
	bits := d.octet()
	a.durable = bits&2 != 0
	a.hasOptions = bits&^2 != 0
	a.args = d.table()
	return a
}

func (d *decoder) queueDeclare() (a queueDeclareArgs) {
	d.short()
	a.name = d.shortstr()
	bits := d.octet()
	a.passive = bits&1 != 0
	a.durable = bits&2 != 0
	a.exclusive = bits&4 != 0
	a.autoDelete = bits&8 != 0
	a.noWait = bits&16 != 0
	a.args = d.table()
	return a
}

func (d *decoder) bind() (a bindArgs) {
	d.short()
	a.queue = d.shortstr()
	a.exchange = d.shortstr()
	a.key = d.shortstr()
	a.noWait = d.octet()&1 != 0
	a.args = d.table()
	return a
}

func (d *decoder) consume() (a consumeArgs) {
	d.short()
	a.queue = d.shortstr()
	a.tag = d.shortstr()
	bits := d.octet()
	a.noAck = bits&2 != 0
	a.hasOptions = bits&^2 != 0
	a.args = d.table()
	return a
}

func (d *decoder) publish() (a publishArgs) {
	d.short()
	a.exchange = d.shortstr()
	a.key = d.shortstr()
	bits := d.octet()
	a.mandatory = bits&1 != 0
	a.immediate = bits&2 != 0
	return a
}

// properties are the properties of a message that the hub uses.
type properties struct {
	raw    []byte // all properties, passed on unchanged
	userID string
}

// contentHeader decodes the header frame that follows basic.publish, and returns the size of the message body and the
// message's properties. The properties are also kept in encoded form, so that they can be passed on unchanged.
func contentHeader(payload []byte) (size uint64, p properties, err error) {
	d := decoder{b: payload}
	class := d.short()
	d.short() // weight
	size = d.longlong()

	// The rest of the payload is the flags, followed by the properties that they announce.
	p.raw = d.b
	flags := d.short()
	if d.err == nil && class != classBasic {
		return 0, p, fmt.Errorf("content of class %d", class)
	}

	// The lowest bit announces another word of flags, which the basic class never needs.
	if flags&1 != 0 {
		return 0, p, fmt.Errorf("more than one word of property flags")
	}

	d.properties(flags, &p)
	if d.err != nil {
		return 0, p, d.err
	}

	if len(d.b) > 0 {
		return 0, p, fmt.Errorf("%d trailing bytes", len(d.b))
	}

	return size, p, nil
}

// properties decodes the properties of a message. Each bit of flags, from the highest down, says whether one property
// is present. The hub only needs the user id, which it stores in p, and skips the rest according to their types.
func (d *decoder) properties(flags uint16, p *properties) {
	for bit := 15; bit >= 2; bit-- {
		if flags&(1<<bit) == 0 {
			continue
		}

		switch bit {
		case 13: // headers
			d.table()
		case 12, 11: // delivery mode, priority
			d.octet()
		case 8:
			d.fail(amqpErrorf(codeNotImplemented, "expiration of a single message"))
		case 6: // timestamp
			d.longlong()
		case 4:
			p.userID = d.shortstr()
		default:
			d.shortstr()
		}
	}
}

// appendContent appends the header and body frames of a message.
func appendContent(b []byte, channel uint16, m *message, frameMax uint32) []byte {
	head := (&encoder{}).short(classBasic).short(0).longlong(uint64(len(m.body)))
	head.b = append(head.b, m.props...)
	b = appendFrame(b, frameHeader, channel, head.b)
	for rest := m.body; len(rest) > 0; {
		n := min(len(rest), int(frameMax)-frameOverhead)
		b = appendFrame(b, frameBody, channel, rest[:n])
		rest = rest[n:]
	}

	return b
}
