// Package redact masks secrets in text and documents. It recognizes a secret in one of three ways. Use the first that
// applies:
//
//  1. By a tag. Our own structs mark their secret fields with `secret:"true"`, and [Fields] lists them.
//  2. By its value. [Values] finds known secrets in a program's output, also if they are quoted or encoded.
//  3. By its name. This is a guess for text and JSON that other people wrote, and a safety net for logs and dumps. All
//     guesses share one list of words, so a word that you add is masked everywhere.
//
// Masking keeps secrets off screens and out of logs. It doesn't replace a permission check, because a program can
// print a secret in a form that nobody recognizes.
//
// # Pieces
//
// [New] writes each secret in the forms in which programs print it, cuts the forms into overlapping pieces of at most
// 64 bytes, and sorts the pieces. Masking looks up the longest piece at each byte of the text. The work for a byte is
// therefore at most 128 binary searches, whatever the text and the secrets are, and a [Stream] holds back less than one
// piece. Overlapping and adjacent matches become one mask, so masking one secret can't expose a part of another.
package redact

// The strings that replace a secret.
const (
	Mask      = "********" // in what the server shows
	ShortMask = "***"      // in what agents and drivers report
)
