// Configures VitePress. scripts/site copies the pages into a temporary directory, with this directory as .vitepress,
// and runs the build in the root of the repository.
import { existsSync, readFileSync } from 'node:fs'
import { posix } from 'node:path'
import { defineConfig } from 'vitepress'

const repository = 'https://github.com/onced/onced'

/**
 * Returns the site's address for a file of the repository, or the address on GitHub if the file is not a page.
 * @param {string} file
 */
function address(file) {
  if (!existsSync(file)) throw new Error(`dead link: ${file} does not exist`)
  if (file === 'README.md') return '/'
  return /^(docs\/.*|[^/]*)\.md$/.test(file) ? `/${file}` : `${repository}/blob/HEAD/${file}`
}

/** Returns a group for each heading of docs/README.md, with the pages that are listed below the heading. */
function sidebar() {
  const [, ...groups] = readFileSync('docs/README.md', 'utf8').split(/^## /m)
  return groups.map((group, index) => ({
    text: group.split('\n')[0],
    collapsed: index > 0,
    items: [...group.matchAll(/^- \[(.+?)\]\((.+?)\)/gm)].map(([, title, file]) => ({
      text: title.replaceAll('`', ''),
      link: address(posix.join('docs', file)),
    })),
  }))
}

/**
 * Makes the pages mean what they mean on GitHub.
 * @param {import('vitepress').MarkdownRenderer} md
 */
function likeGitHub(md) {
  md.core.ruler.push('links', ({ tokens, env }) => {
    for (const token of tokens.flatMap((block) => block.children ?? block)) {
      // Without ./, Vite would take the path of an image for the name of a package.
      if (token.type.startsWith('html_')) token.content = token.content.replace(/<img src="(?![^"]*:)/g, '$&./')
      const [, file, anchor] = /^([^#:]+)(#.*|)$/.exec(token.attrGet('href') ?? '') ?? []
      if (file) token.attrSet('href', address(posix.join(posix.dirname(env.relativePath), file)) + anchor)
    }
  })
  const { rules } = md.renderer
  const { text, code_inline, fence } = rules
  if (!text || !code_inline || !fence) throw new Error('markdown-it lacks a rule that the site replaces')
  // Vue would evaluate {{key}}.
  rules.text = (...args) => text(...args).replaceAll('{', '&#123;')
  rules.code_inline = (...args) => code_inline(...args).replaceAll('{', '&#123;')
  rules.fence = (tokens, index, ...rest) =>
    tokens[index].info === 'mermaid'
      ? `<Diagram source="${encodeURIComponent(tokens[index].content)}" />`
      : fence(tokens, index, ...rest)
}

// VitePress finds links to missing pages, but not to missing headings. These hold the address of each heading, and the
// page with each link to a heading.
/** @type {Set<string>} */
const headings = new Set()
/** @type {Map<string, string>} */
const links = new Map()

export default defineConfig({
  title: 'onced',
  description: 'A self-hosted, Raft-replicated store for idempotency keys',
  head: [['link', { rel: 'icon', href: 'data:,' }]],
  ignoreDeadLinks: 'localhostLinks',
  vite: { build: { chunkSizeWarningLimit: 4000 } }, // The index of the search is one large file, loaded on demand.
  markdown: {
    anchor: { slugify: (title) => title.toLowerCase().replace(/[^\p{L}\p{N} _-]/gu, '').replaceAll(' ', '-') },
    attrs: { disable: true }, // It would turn {order} into an attribute.
    languageAlias: { haproxy: 'ini' },
    config: likeGitHub,
  },
  themeConfig: {
    nav: [{ text: 'All pages', link: '/docs/README.md' }, { text: 'GitHub', link: repository }],
    sidebar: sidebar(),
    outline: [2, 3],
    search: {
      provider: 'local',
      options: {
        detailedView: true,
        miniSearch: {
          options: { tokenize: (text) => text.split(/[^\p{L}\p{N}_]+/u) }, // A name such as once_per is one word.
          searchOptions: { combineWith: 'AND' },
        },
      },
    },
  },
  transformHtml(_html, _file, { page, content, siteData: { base } }) {
    const url = new URL(base + page.replace(/\.md$/, '.html').replace(/^index\.html$/, ''), 'file:')
    for (const [, id] of content.matchAll(/ id="([^"]*)"/g)) headings.add(new URL(`#${id}`, url).href)
    for (const [, href] of content.matchAll(/<a [^>]*?href="([^":]*#[^"]+)"/g)) links.set(new URL(href, url).href, page)
  },
  buildEnd() {
    const dead = [...links].filter(([link]) => !headings.has(link))
    if (dead.length > 0) throw new Error(dead.map(([link, page]) => `dead link in ${page}: ${link.slice(7)}`).join('\n'))
  },
})
