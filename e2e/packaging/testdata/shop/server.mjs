import { POST } from './checkout.mjs'
import { listen } from './listen.mjs'

listen(POST)
