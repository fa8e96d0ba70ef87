export { POST } from '../../checkout.mjs'
