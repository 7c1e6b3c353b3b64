package provision

import (
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

const (
	promptAfter   = 30 * time.Second // a console that ends with a prompt for so long shows a question
	questionLimit = 5 * time.Minute  // then the work fails
	maxQuestion   = 200              // bytes that are taken from a console
)

// prompt is the question with which a console ends.
type prompt struct {
	question string
	since    time.Time
}

// checkQuestion detects an operating system installer that is stuck at an interactive question, and returns a final
// failure once it has waited for questionLimit. Installers report their questions, but only after they have a network
// and an answer file that tells them to. checkQuestion therefore also watches for a prompt at the end of the console
// output, and sets a.question to show it as progress.
func (a *attempt) checkQuestion() (failure result, overdue bool) {
	if a.cfg.ConsoleTail != nil && a.w.Do == model.ActionCreate {
		// Remember when the console first ended with this question.
		if question := questionAtEnd(a.cfg.ConsoleTail(a.id)); question != a.prompt.question {
			a.prompt = prompt{question, time.Now()}
		}
	}

	// A question that the installer has reported is stored in the work, and takes precedence over the console.
	asked := prompt{a.w.Question, a.w.Asked}

	// Otherwise use the console's question, once it has stayed there for promptAfter. Since is zero until the machine has
	// been started, and before that, its console still ends with the question of the previous attempt.
	if asked.question == "" && !a.w.Since.IsZero() && time.Since(a.prompt.since) >= promptAfter {
		asked = a.prompt
		if asked.question != "" {
			a.question = model.WaitsAtQuestion + asked.question
		}
	}

	if asked.question == "" || time.Since(asked.since) < questionLimit {
		return result{}, false
	}

	return result{
		Final: true,
		Error: fmt.Sprintf("the installer has waited for %.0f minutes at a question: %s\n"+
			"See muster machine console. Remove the cause or add the answer to the answer file, then provision the host again",
			questionLimit.Minutes(), asked.question),
	}, true
}

// questionAtEnd returns the question of Debian's installer with which the output of a console ends, or "".
func questionAtEnd(output string) string {
	output = strings.TrimSpace(output)
	start := strings.LastIndexByte(output, '\n') + 1
	if last := output[start:]; !strings.HasPrefix(last, "Prompt: '?'") && last != "[Press enter to continue]" {
		return ""
	}

	output = output[:start]
	if title := strings.LastIndex(output, "---\n"); title >= 0 { // it is underlined
		output = output[title+len("---\n"):]
	}

	question := strings.Join(strings.Fields(output), " ")
	if len(question) > maxQuestion {
		question = "... " + strings.ToValidUTF8(question[len(question)-maxQuestion:], "")
	}

	return question
}
