// Prints what the package in a directory offers, one item on each line:
//
//   node list_node.cjs DIR [--entry-points]
//
// It walks the declared types of each entry point. An export, a method, or an option counts only if the code has it
// too. With --entry-points, it stops after it has found the code and the types of each entry point.
'use strict'

const fs = require('node:fs')
const { createRequire } = require('node:module')
const path = require('node:path')
const { pathToFileURL } = require('node:url')
const ts = require('typescript')

const [dir, onlyEntryPoints] = process.argv.slice(2)
const manifest = path.join(dir, 'package.json')
const { name: packageName, exports: entryPoints } = JSON.parse(fs.readFileSync(manifest, 'utf8'))
const modules = process.env.NODE_PATH
const options = {
  strict: true, target: ts.ScriptTarget.ES2022, module: ts.ModuleKind.NodeNext,
  types: ['node'], typeRoots: [path.join(modules, '@types')],
}
const items = new Set()

const isOwn = symbol => symbol?.declarations?.some(declaration => {
  const file = declaration.getSourceFile().fileName
  return file.startsWith(dir) && !file.includes('/node_modules/')
})

// These calls throw for an option that the code does not know. The last one then fails for its empty key.
const optionsOf = {
  'onced.onced(1)': (module, given) => module.onced(given),
  'new onced.Client(1)': (module, given) => new module.Client(given),
  'onced.Client#once(3)': (module, given) => new module.Client().once('', () => {}, given),
}

/** Adds the members of a type. In a name, (1) is the first argument, () the result, and # leads to an instance. */
function addType(checker, name, type, isInput, outer = []) {
  const add = (inner, innerType, input = isInput) => addType(checker, inner, innerType, input, [...outer, type])
  if (outer.includes(type) || type.flags & (ts.TypeFlags.Any | ts.TypeFlags.Unknown | ts.TypeFlags.TypeParameter | ts.TypeFlags.Undefined)) return
  if (type.isUnionOrIntersection()) return type.types.forEach(member => add(name, member))
  const isClass = type.symbol?.flags & ts.SymbolFlags.Class
  if (!(type.flags & ts.TypeFlags.Object) || !isOwn(type.symbol) && !(type.objectFlags & ts.ObjectFlags.Mapped) || isClass && outer.length > 0) {
    const [element, ...others] = type.objectFlags & ts.ObjectFlags.Reference ? checker.getTypeArguments(type) : []
    if (type.symbol?.name === 'Promise') return add(name, element)
    if (checker.isArrayType(type) && others.length === 0) return add(`${name}[]`, element)
    return items.add(`${name}: ${type.symbol?.name ?? checker.typeToString(type)}`)
  }
  for (const [prefix, signatures] of [['', type.getCallSignatures()], ['new ', type.getConstructSignatures()]]) {
    for (const signature of signatures.filter(({ declaration }) => isOwn({ declarations: declaration ? [declaration] : [] }))) {
      signature.parameters.forEach((parameter, i) => {
        const argument = `${prefix}${name}(${i + 1})`
        items.add(argument)
        if (!isInput && checker.isOptionalParameter(parameter.valueDeclaration)) items.add(`${argument} is optional`)
        add(argument, checker.getTypeOfSymbol(parameter), !isInput)
      })
      if (!prefix) add(`${name}()`, signature.getReturnType())
    }
  }
  const separator = isClass && type.getConstructSignatures().length === 0 ? '#' : '.'
  for (const property of type.getProperties().filter(isOwn)) {
    const member = name + separator + property.name
    items.add(member)
    if (isInput && property.flags & ts.SymbolFlags.Optional) items.add(`${member} is optional`)
    add(member, checker.getTypeOfSymbol(property))
  }
  for (const index of checker.getIndexInfosOfType(type)) add(`${name}.*`, index.type)
}

/** Removes an item and everything below it. */
function remove(name) {
  for (const item of items) {
    const rest = item.replace(/^new /, '')
    const own = name.replace(/^new /, '')
    if (rest.startsWith(own) && !/^\w/.test(rest.slice(own.length))) items.delete(item)
  }
}

async function addEntryPoint(specifier) {
  const module = await import(pathToFileURL(createRequire(manifest).resolve(specifier)))
  const resolved = ts.resolveModuleName(specifier, path.join(dir, 'user.mts'), options, ts.sys, undefined, undefined, ts.ModuleKind.ESNext)
  const file = resolved.resolvedModule.resolvedFileName
  items.add(`entry point ${specifier}`)
  if (onlyEntryPoints) return
  const program = ts.createProgram([file], options)
  const checker = program.getTypeChecker()
  for (const exported of checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file)))) {
    const symbol = exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported
    const name = `${specifier}.${exported.name}`
    if (!(symbol.flags & ts.SymbolFlags.Value)) {
      items.add(`type ${name}`) // Its members are listed where a function uses it.
    } else if (exported.name in module) {
      items.add(name)
      addType(checker, name, checker.getTypeOfSymbol(symbol), false)
      if (!(symbol.flags & ts.SymbolFlags.Class)) continue
      const instance = checker.getDeclaredTypeOfSymbol(symbol)
      addType(checker, name, instance, false)
      for (const method of instance.getProperties().filter(property => property.flags & ts.SymbolFlags.Method)) {
        if (!(method.name in module[exported.name].prototype)) remove(`${name}#${method.name}`)
      }
    }
  }
  // The package also adds members to the types of other modules, such as request.onced.
  const ownStatements = program.getSourceFiles().filter(source => isOwn({ declarations: [source] })).flatMap(source => source.statements)
  for (const augmentation of ownStatements.filter(ts.isModuleDeclaration)) {
    for (const declaration of augmentation.body.statements.filter(ts.isInterfaceDeclaration)) {
      for (const member of declaration.members) {
        const name = `${augmentation.name.text}.${declaration.name.text}#${member.name.text}`
        addType(checker, name, checker.getTypeAtLocation(member), false)
      }
    }
  }
  for (const item of specifier === packageName ? items : []) {
    const [, argument, option] = /^(.*\(\d\))\.(\w+)$/.exec(item) ?? []
    try {
      await optionsOf[argument]?.(module, { [option]: undefined })
    } catch (error) {
      if (error.message.includes(`option ${option}`)) remove(item)
    }
  }
}

async function main() {
  for (const subpath of Object.keys(entryPoints)) await addEntryPoint(path.posix.join(packageName, subpath))
  console.log([...items].join('\n'))
}

main()
