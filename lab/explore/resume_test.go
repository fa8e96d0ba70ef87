package explore

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// This file has the events of a Pays whose key A is a named operation (spec §3.20). Each request is one of its attempts. The
// function charges, and creates the order. If its payment is canceled, it frees the stock instead.

const (
	chargeStep = iota
	orderStep
	freeStep
	noStep
)

var resumeSteps = [noStep]string{"charge", "order", "free"}

// The further stages of an attempt. It has the others for its current step.
const (
	hasOffer = hasResult + 1 + iota
	beforeStep
	hasStepQuestion
	hasStepAnswer
)

const (
	stepRunsTwice = "A step has its effect twice."
	notFinished   = "The operation does not end with its charge and its order, or with neither."
	notFenced     = "An attempt starts a step after another attempt has taken over."
)

var resumeEvents = []paysEvent{
	{0, "The client calls.", func(t *till, _ *paysRequest) bool { return t.begin(t.call) }},
	{0, "A process polls.", func(t *till, _ *paysRequest) bool { return t.begin(t.poll) }},
	{0, "A period passes.", (*till).passPeriod},
	{0, "Key B tries to pay the order.", func(t *till, _ *paysRequest) bool {
		r := &paysRequest{key: 1}
		if t.reserve(r); r.stage != 0 {
			t.lookUp(r)
			t.reserve(r)
			return t.arrived > 0 && r.stage == hasReservation && t.charge(r, isPaid) && t.respond(r, 200)
		}
		return true
	}},
	{0, "The customer pays by bank transfer.", func(t *till, _ *paysRequest) bool {
		// Nothing can stop a first attempt, or one that has already looked the order up.
		mayCharge := func(r paysRequest) bool { return r.stage == hasAnswer || r.lastAt >= t.now }
		t.provider = isPaid
		return t.arrived > 0 && t.operation().Attempt > 1 && !slices.ContainsFunc(t.requests[:], mayCharge)
	}},
	{0, "All attempts are lost, and a process keeps polling.", func(t *till, _ *paysRequest) bool { return t.arrived > 0 && t.checkFinishes() }},
	{hasOffer, "follows its offer.", (*till).advance},
	{beforeStep, "reserves its next step, or ends.", (*till).advance},
	{hasStepQuestion, "looks its step up.", (*till).advance},
	{hasStepAnswer, "sends what it has found.", (*till).advance},
	{hasQuestion, "looks the order up.", (*till).advance},
	{hasAnswer, "sends its answer.", (*till).advance},
	{hasReservation, "runs its step.", (*till).advance},
	{hasResult, "stores the result of its step.", (*till).advance},
	{hasReservation, "reaches its timeout, but its step continues.", func(t *till, r *paysRequest) bool { t.giveUp(r); return true }},
}

func (t *till) operation() *fsm.Row { return t.pool.rows[t.rows[0]] }

// begin starts the next attempt, if its first call leads anywhere.
func (t *till) begin(first func(*paysRequest)) bool {
	if t.arrived == t.rules.Requests {
		return false
	}
	r := &t.requests[t.arrived]
	t.arrived++
	first(r)
	return r.stage != 0
}

func (t *till) callRequest(r *paysRequest) onced.ReserveRequest {
	request := t.request(r)
	request.Steps, request.Operation = true, &onced.Call{Name: "checkout", Account: "a", Input: "7"}
	if r.stage == hasOffer {
		request.Operation.Resume = onced.Token(r.token)
	}
	return request.WithDefaults()
}

func (t *till) call(r *paysRequest) {
	switch result := t.apply(fsm.ReserveCommand(t.callRequest(r))); result.Outcome {
	case fsm.OutcomeAskOrder:
		r.token = uint8(result.Row.Extra.Asked.Token)
		t.lookUp(r)
		t.call(r)
	case fsm.OutcomeReserved:
		*r = paysRequest{stage: beforeStep, attempt: uint8(result.Row.Token)}
	default:
		*r = paysRequest{}
	}
}

func (t *till) poll(r *paysRequest) {
	if op := t.operation(); op != nil {
		if result := t.apply(fsm.AskCommand(t.ids[0], onced.Token(op.Token), ownerNames[t.lastToken+1])); result.Outcome == fsm.OutcomeAsk {
			r.stage, r.token = hasOffer, uint8(result.Row.Extra.Asked.Token)
		}
	}
}

func (t *till) stepID(r *paysRequest) onced.ID { return t.ids[len(t.ids)-noStep+int(r.step)] }

// advance takes an attempt to its next stage.
func (t *till) advance(r *paysRequest) bool {
	ok := &onced.Response{Status: 200}
	switch {
	case r.stage == hasOffer:
		t.call(r)
	case r.step == noStep:
		t.apply(fsm.CompleteCommand(onced.CompleteRequest{ID: t.ids[0], Token: onced.Token(r.attempt), Response: ok}))
		*r = paysRequest{}
	case r.stage == hasStepQuestion:
		r.stage, r.status = hasStepAnswer, t.effects[r.step]
	case r.stage == hasStepAnswer:
		answer := onced.AnswerRequest{ID: t.stepID(r), Token: onced.Token(r.token), NotExecuted: r.status == 0}
		if r.status > 0 {
			answer.Response = ok
		}
		t.apply(fsm.AnswerCommand(answer))
		r.goTo(r.step)
	case r.stage == hasQuestion:
		t.lookUp(r)
	case r.stage == hasReservation:
		return t.runStep(r)
	case r.stage == hasResult:
		stored := t.apply(fsm.CompleteCommand(onced.CompleteRequest{ID: t.stepID(r), Token: onced.Token(r.token), Response: ok}))
		t.afterStep(r, stored.Outcome == fsm.OutcomeDone)
	default:
		t.reserveStep(r)
	}
	return true
}

func (r *paysRequest) goTo(step uint8) {
	*r = paysRequest{stage: beforeStep, attempt: r.attempt, step: step}
}

func (t *till) reserveStep(r *paysRequest) {
	request := t.request(r)
	request.ID, request.Subject, request.Lookup = t.stepID(r), nil, &onced.Lookup{ByAccount: true}
	request.Step = &onced.Step{Name: resumeSteps[r.step], Key: t.ids[0].Key, Token: onced.Token(r.attempt)}
	if r.step != chargeStep {
		request.Pays = nil
	}
	switch result := t.apply(fsm.ReserveCommand(request)); result.Outcome {
	case fsm.OutcomeReserved:
		r.stage, r.token, r.lastAt = hasReservation, uint8(result.Row.Token), t.now+period
		if t.operation().Token != uint64(r.attempt) {
			t.fail(notFenced)
		}
	case fsm.OutcomeAsk:
		r.stage, r.token = hasStepQuestion, uint8(result.Row.Extra.Asked.Token)
	case fsm.OutcomeAskOrder:
		r.stage, r.token = hasQuestion, uint8(result.Row.Extra.Asked.Token)
	case fsm.OutcomeCanceledAsPaid, fsm.OutcomeCanceledForKey:
		r.goTo(freeStep)
	default:
		t.afterStep(r, result.Outcome == fsm.OutcomeReplayed)
	}
}

func (t *till) runStep(r *paysRequest) bool {
	if t.now > r.lastAt {
		return false
	}
	if t.effects[r.step]++; r.step == chargeStep {
		return t.charge(r, isPaid)
	}
	if r.stage, r.lastAt = hasResult, 0; t.effects[r.step] > 1 {
		t.fail(stepRunsTwice)
	}
	return true
}

func (t *till) afterStep(r *paysRequest, isDone bool) {
	switch {
	case !isDone:
		t.giveUp(r)
		*r = paysRequest{}
	case r.step == chargeStep:
		r.goTo(orderStep)
	default:
		r.goTo(noStep)
	}
}

func (t *till) giveUp(r *paysRequest) {
	t.apply(fsm.CompleteCommand(onced.CompleteRequest{ID: t.ids[0], Token: onced.Token(r.attempt), Unknown: true}))
}

// checkFinishes reports whether one undisturbed resume fails to finish the operation. Otherwise, the event is only a check.
func (t *till) checkFinishes() bool {
	t.now += 5 * period
	r := &paysRequest{}
	for t.poll(r); r.stage != 0; {
		t.advance(r)
	}
	if t.operation().IsOpen() || t.effects != [noStep]uint8{1, 1, 0} && t.effects != [noStep]uint8{0, 0, 1} {
		t.fail(notFinished)
	}
	return t.broken != ""
}
