// A development server. Vite watches checkout.mjs, and runs it again after an edit.
import { createServer } from 'vite'
import { listen } from './listen.mjs'

const vite = await createServer({ appType: 'custom', server: { middlewareMode: true, ws: false } })
const load = () => process.argv[2] === 'runner' ? vite.environments.ssr.runner.import('/checkout.mjs') : vite.ssrLoadModule('/checkout.mjs')
await load()
listen(async request => (await load()).POST(request))
