// Displays the sentences that a node has written about a key.

import {element, time} from './dom.js';

/**
 * @typedef {{text: string, time?: string, value?: string}} Sentence The text can have the placeholders {time} and {value}.
 * @typedef {{result: string, headline: Sentence, details?: Sentence[], retry: Sentence, block?: Sentence, standing?: Sentence[]}} Story
 */

/**
 * sentenceView returns the parts of a sentence.
 * @param {Sentence} sentence
 */
export function sentenceView({text, time: at, value}) {
  return text.split(/(\{time\}|\{value\})/).map(part => {
    if (part === '{time}') return time(at);
    return part === '{value}' ? element('bdi', {}, value) : part;
  });
}

/**
 * resultView returns how an operation in a list has ended.
 * @param {{result?: string}} record A decision has no result.
 */
export function resultView({result = 'absent'}) {
  /** @type {Record<string, string>} */
  const words = {absent: 'free', in_progress: 'running'};
  const text = words[result] ?? result;
  return element('strong', {class: `result ${text.replaceAll(' ', '-')}`}, text);
}
